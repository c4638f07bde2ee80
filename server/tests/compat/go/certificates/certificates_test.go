// Package certificates presents a generated matrix of certificates to etcd and detcd and compares their decisions.
package certificates

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"detcd/clients/launch"
)

var (
	detcd        = flag.String("detcd", "detcd", "path of detcd")
	etcd         = flag.String("etcd", "etcd", "path of etcd 3.7.5")
	etcdctl      = flag.String("etcdctl", "etcdctl", "path of etcdctl 3.7.5")
	port         = flag.Int("port", 15100, "first of 300 free loopback ports")
	seed         = flag.Uint64("seed", 1, "seed of the random chains")
	randomChains = flag.Int("random-chains", 100, "number of random chains")
	versions     = []uint16{tls.VersionTLS12, tls.VersionTLS13}
)

// comparison returns a function that records one pair of decisions.
func comparison(t *testing.T) func(name string, byEtcd, byDetcd bool) {
	var accepted, rejected, documented int
	t.Cleanup(func() {
		t.Logf("both accept %d, both reject %d, only etcd accepts %d (documented)", accepted, rejected, documented)
		if accepted == 0 || rejected == 0 {
			t.Error("the matrix must produce both outcomes")
		}
		if t.Failed() {
			t.Logf("replay: %s -seed %d -test.run %s", strings.Join(os.Args, " "), *seed, t.Name())
		}
	})
	return func(name string, byEtcd, byDetcd bool) {
		switch {
		case byEtcd && byDetcd:
			accepted++
		case byEtcd == byDetcd:
			rejected++
		case byEtcd && strings.Contains(name, stricter):
			documented++
		default:
			t.Errorf("%s: etcd accepts: %t, detcd accepts: %t", name, byEtcd, byDetcd)
		}
	}
}

func TestListeners(t *testing.T) {
	// One unusable CA would invalidate the shared file. TestCtl covers those.
	all := slices.DeleteFunc(matrix(), func(s scenario) bool {
		_, err := x509.ParseCertificate(s.trusted[0].der)
		return err != nil || strings.HasSuffix(s.name, stricter)
	})
	own := chain(ordinary, ordinary).presented[0]
	for name, flags := range map[string][]string{
		"default":  nil,
		"cn":       {"--peer-cert-allowed-cn=member,mémber", "--client-cert-allowed-hostname=a.etcd.test,10.1.2.3"},
		"hostname": {"--peer-cert-allowed-hostname=etcd.test.,127.0.0.2,*.etcd.test", "--peer-skip-client-san-verification"},
	} {
		t.Run(name, func(t *testing.T) {
			compare := comparison(t)
			// A handshake lists all trusted subjects in at most 64 KiB.
			for batch := range slices.Chunk(all, 500) {
				var presented, trusted []*spec
				for _, s := range batch {
					presented, trusted = append(presented, s.presented...), append(trusted, s.trusted...)
				}
				crl := write(t, revocationList(slices.Concat(presented, trusted)))
				flags := slices.Concat(flags, []string{"--client-crl-file=" + crl, "--peer-crl-file=" + crl})
				f := files{certificatesPEM(own), own.keyPEM(), certificatesPEM(trusted...)}
				theirs, ours := start(t, *etcd, f, flags...), start(t, *detcd, f, flags...)
				if theirs == nil || ours == nil {
					t.Fatalf("etcd started: %t, detcd started: %t", theirs != nil, ours != nil)
				}
				for _, s := range batch {
					for side := range ours {
						for _, v := range versions {
							compare(side+" port, "+tls.VersionName(v)+": "+s.name, admits(t, theirs[side], s, v), admits(t, ours[side], s, v))
						}
					}
				}
			}
		})
	}
}

// trusts reports whether a command-line client completes a handshake with a server that presents the scenario's chain.
func trusts(t *testing.T, s scenario, version uint16, program ...string) bool {
	config := &tls.Config{Certificates: []tls.Certificate{*s.certificate()}, NextProtos: []string{"h2"}, MaxVersion: version}
	listener := must(tls.Listen("tcp", "127.0.0.1:0", config))
	defer listener.Close()
	address := listener.Addr().String()
	if len(s.presented[0].IPAddresses) == 0 {
		_, number, _ := net.SplitHostPort(address)
		address = "localhost:" + number
	}
	arguments := append(program[1:], "--endpoints=https://"+address, "--cacert="+write(t, certificatesPEM(s.trusted...)),
		"--dial-timeout=1m", "--command-timeout=1m", "get", "key")
	client := must(launch.Run(exec.Command(program[0], arguments...)))
	defer client.Kill()
	defer time.AfterFunc(patience, func() { t.Errorf("%s: %s timed out", s.name, program[0]); client.Kill() }).Stop()
	go func() { <-client.Exited; listener.Close() }()
	connection, err := listener.Accept()
	if err != nil {
		return false
	}
	defer connection.Close()
	return connection.(*tls.Conn).Handshake() == nil
}

func TestCtl(t *testing.T) {
	compare := comparison(t)
	for i, s := range matrix() {
		v := versions[i%len(versions)]
		compare(tls.VersionName(v)+": "+s.name, trusts(t, s, v, *etcdctl), trusts(t, s, v, *detcd, "ctl"))
	}
}

// TestOwnFiles varies the member's own certificate, key, CA file and cipher suites.
func TestOwnFiles(t *testing.T) {
	compare, client := comparison(t), chain(ordinary, ordinary)
	ca := certificatesPEM(client.trusted...)
	check := func(name string, f files, flags ...string) {
		t.Run(name, func(t *testing.T) {
			theirs, ours := start(t, *etcd, f, flags...), start(t, *detcd, f, flags...)
			for _, v := range versions {
				compare(name, theirs != nil && admits(t, theirs["client"], client, v), ours != nil && admits(t, ours["client"], client, v))
			}
		})
	}
	for _, trait := range append([]trait{version1, expired, extension("critical unknown extension", 99, "0500")}, keys...) {
		own := chain(trait, ordinary).presented[0]
		check(trait.name, files{certificatesPEM(own), own.keyPEM(), ca})
	}
	own, withRSA := chain(ordinary, ordinary).presented[0], chain(key("RSA", rsa2048, 0), ordinary).presented[0]
	certificate, pkcs8, sec1 := certificatesPEM(own), own.keyPEM(), must(x509.MarshalECPrivateKey(own.key.(*ecdsa.PrivateKey)))
	replace := func(in []byte, old, new string) []byte { return bytes.ReplaceAll(in, []byte(old), []byte(new)) }
	for name, f := range map[string]files{
		"PKCS1 key":        {certificatesPEM(withRSA), encode("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsa2048)), ca},
		"SEC1 key":         {certificate, slices.Concat(encode("EC PARAMETERS", []byte{5, 0}), encode("EC PRIVATE KEY", sec1)), ca},
		"mislabelled key":  {certificate, replace(pkcs8, "PRIVATE", "RSA PRIVATE"), ca},
		"DER key":          {certificate, sec1, ca},
		"mismatched key":   {certificate, newSpec().keyPEM(), ca},
		"combined file":    {slices.Concat(pkcs8, certificate), slices.Concat(certificate, pkcs8), ca},
		"CRLF":             {replace(certificate, "\n", "\r\n"), replace(pkcs8, "\n", "\r\n"), replace(ca, "\n", "\r\n")},
		"trailing spaces":  {certificate, pkcs8, replace(ca, "\n", " \t\n")},
		"comments":         {certificate, pkcs8, slices.Concat([]byte("Bag Attributes \xe9\n"), ca, []byte("end"))},
		"no final newline": {certificate, pkcs8, bytes.TrimSpace(ca)},
		"trusted label":    {certificate, pkcs8, replace(ca, "CERTIFICATE", "TRUSTED CERTIFICATE")},
		"disabled CA":      {certificate, pkcs8, slices.Concat(certificate, []byte("#"), ca)},
		"indented CA":      {certificate, pkcs8, slices.Concat(certificate, []byte(" "), ca)},
		"joined CAs":       {certificate, pkcs8, slices.Concat(bytes.TrimSpace(ca), certificate)},
		"BOM":              {certificate, pkcs8, slices.Concat([]byte("\ufeff"), ca)},
		"empty CA file":    {certificate, pkcs8, nil},
		"one damaged CA":   {certificate, pkcs8, slices.Concat(ca, encode("CERTIFICATE", own.der[:96]))},
	} {
		check(name, f)
	}
	var suites []string
	for _, suite := range slices.Concat(tls.CipherSuites(), tls.InsecureCipherSuites()) {
		suites = append(suites, suite.Name)
	}
	check("every cipher suite", files{certificate, pkcs8, ca}, "--cipher-suites="+strings.Join(suites, ","))
	check("unknown cipher suite", files{certificate, pkcs8, ca}, "--cipher-suites=TLS_RSA_TYPO,"+strings.Join(suites, ","))
}
