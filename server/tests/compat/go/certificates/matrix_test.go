package certificates

import (
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// A scenario is a chain that one side presents and the certificates that the other side trusts.
type scenario struct {
	name               string
	presented, trusted []*spec
}

func (s scenario) certificate() *tls.Certificate {
	certificate := &tls.Certificate{PrivateKey: s.presented[0].key}
	for _, link := range s.presented {
		certificate.Certificate = append(certificate.Certificate, link.der)
	}
	return certificate
}

// chain issues one certificate per trait, leaf first, and trusts the last. A chain of one is a pinned, self-signed leaf.
func chain(traits ...trait) scenario {
	specs, labels := make([]*spec, len(traits)), make([]string, len(traits))
	root := len(traits) - 1
	for i, trait := range slices.Backward(traits) {
		specs[i], labels[i] = newCA(), trait.name
		if i == 0 {
			specs[i] = newLeaf()
		}
		trait.apply(specs[i])
		specs[i].issuedBy(specs[min(i+1, root)])
	}
	return scenario{strings.Join(labels, " < "), slices.Clone(specs[:max(root, 1)]), specs[root:]}
}

func both(a, b trait) trait {
	return trait{a.name + " and " + b.name, func(s *spec) { a.apply(s); b.apply(s) }}
}

func matrix() (all []scenario) {
	for _, t := range slices.Concat(wellFormed, unusual, keys) {
		all = append(all, chain(t), chain(t, ordinary), chain(ordinary, t), chain(ordinary, t, ordinary), chain(ordinary, ordinary, t))
	}
	for _, list := range [][]string{{}, {"DNS:localhost"}, {"DNS:LOCALHOST"}, {"IP:127.0.0.2"}, {"IP:127.0.0.2", "DNS:localhost"}} {
		all = append(all, chain(names(list...), ordinary))
	}
	for _, k := range nameKinds {
		for _, name := range k.names {
			// With its own address in the certificate, a peer is admitted without DNS queries.
			named := names("IP:127.0.0.1", k.kind+":"+name)
			all = append(all, chain(named, ordinary), chain(ordinary, named, constraint(k.kind, k.constraints[0], false)))
			for _, value := range k.constraints {
				all = append(all, chain(named, constraint(k.kind, value, true)), chain(named, constraint(k.kind, value, false), ordinary))
			}
		}
	}
	for _, leaf := range policies {
		for _, issuer := range policies {
			issuer = both(issuer, requirePolicy)
			all = append(all, chain(leaf, issuer, ordinary), chain(leaf, both(issuer, inhibitAny), ordinary))
		}
	}
	random := rand.New(rand.NewPCG(*seed, 0))
	draw := func() trait { return wellFormed[random.IntN(len(wellFormed))] }
	for range *randomChains {
		traits := []trait{both(draw(), draw())}
		for range random.IntN(4) {
			traits = append(traits, draw())
		}
		all = append(all, chain(traits...))
	}
	return append(all, topologies()...)
}

// topologies vary which certificates are presented and trusted.
func topologies() (all []scenario) {
	add := func(name string, arrange func(leaf, lower, upper, root *spec) (presented, trusted []*spec)) {
		s := chain(ordinary, ordinary, ordinary, ordinary)
		presented, trusted := arrange(s.presented[0], s.presented[1], s.presented[2], s.trusted[0])
		all = append(all, scenario{name, presented, trusted})
	}
	type list = []*spec
	reissue := func(s spec, t trait, issuer *spec) *spec { t.apply(&s); return s.issuedBy(issuer) }
	add("out of order", func(l, a, b, r *spec) (list, list) { return list{l, b, a}, list{r} })
	add("with root and duplicates", func(l, a, b, r *spec) (list, list) { return list{l, l, a, a, b, r}, list{r} })
	add("missing intermediate", func(l, a, _, r *spec) (list, list) { return list{l, a}, list{r} })
	add("trusted intermediate", func(l, a, _, _ *spec) (list, list) { return list{l}, list{a} })
	add("pinned leaf", func(l, _, _, _ *spec) (list, list) { return list{l}, list{l} })
	add("pinned sibling", func(l, a, _, _ *spec) (list, list) { return list{l, a}, list{reissue(*l, ordinary, a)} })
	add("untrusted root", func(l, a, b, r *spec) (list, list) { return list{l, a, b, r}, chain(ordinary).trusted })
	add("root with another key", func(l, a, b, r *spec) (list, list) {
		r.key = newSpec().key
		return list{l, a, b}, list{r.issuedBy(r)}
	})
	add("renewed root", func(l, a, b, r *spec) (list, list) { return list{l, a, b}, list{reissue(*r, expired, r), r} })
	add("renewed intermediate", func(l, a, b, r *spec) (list, list) { return list{l, reissue(*a, expired, b), a, b}, list{r} })
	add("cycle", func(l, a, b, r *spec) (list, list) { return list{l, a, reissue(*b, ordinary, a)}, list{r} })
	add("malformed extra", func(l, a, b, r *spec) (list, list) { return list{l, a, b, {der: []byte{0x30, 0}}}, list{r} })
	add("wrong private key", func(l, a, b, r *spec) (list, list) {
		l.key = newSpec().key
		return list{l, a, b}, list{r}
	})
	add("self-issued intermediate under pathlen 0", func(l, a, _, r *spec) (list, list) {
		a.Subject = r.Subject
		return list{l.issuedBy(a), a.issuedBy(r)}, list{reissue(*r, pathLength0, r)}
	})
	add("leaf with the subject of its CA", func(l, _, _, r *spec) (list, list) {
		l.Subject = r.Subject
		return list{l.issuedBy(r)}, list{r}
	})
	add("exponentially many paths", func(l, a, _, r *spec) (list, list) {
		presented := list{l}
		for i := range 30 {
			presented = append(presented, reissue(*a, names(fmt.Sprintf("DNS:%d.test", i)), a))
		}
		return presented, list{r}
	})
	return append(all, chain(slices.Repeat([]trait{ordinary}, 12)...))
}
