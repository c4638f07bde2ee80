package certificates

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"sync/atomic"
	"time"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// A spec describes a certificate to issue.
type spec struct {
	x509.Certificate
	key crypto.Signer
	// signsWith is the algorithm of the certificates that this one issues.
	signsWith x509.SignatureAlgorithm
	// edit makes changes that crypto/x509 cannot express. It requires an ECDSA P-256 issuer.
	edit         func(*tbsCertificate)
	badSignature bool
	revoked      bool
	der          []byte
}

type tbsCertificate struct {
	Version                                         int `asn1:"optional,explicit,default:0,tag:0"`
	Serial                                          *big.Int
	Algorithm, Issuer, Validity, Subject, PublicKey asn1.RawValue
	Extensions                                      []pkix.Extension `asn1:"omitempty,optional,explicit,tag:3"`
}

type signedCertificate struct {
	TBS       tbsCertificate
	Algorithm asn1.RawValue
	Signature asn1.BitString
}

var serials atomic.Int64

// newSpec gives every certificate a unique subject and serial number, so that all chains can share one CA file and one CRL.
func newSpec() *spec {
	serial := serials.Add(1)
	return &spec{
		key: must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)),
		Certificate: x509.Certificate{
			SerialNumber: big.NewInt(serial),
			Subject:      pkix.Name{Organization: []string{fmt.Sprint(serial)}},
			NotBefore:    time.Now().Add(-48 * time.Hour),
			NotAfter:     time.Now().Add(48 * time.Hour),
			MaxPathLen:   -1,
		},
	}
}

func newCA() *spec {
	s := newSpec()
	s.BasicConstraintsValid, s.IsCA = true, true
	return s
}

func newLeaf() *spec {
	s := newSpec()
	s.Subject.CommonName = "member"
	s.DNSNames, s.IPAddresses = []string{"localhost"}, []net.IP{{127, 0, 0, 1}}
	return s
}

func (s *spec) issuedBy(issuer *spec) *spec {
	s.SignatureAlgorithm = issuer.signsWith
	if !s.IsCA {
		s.MaxPathLen, s.MaxPathLenZero = -1, false
	}
	s.der = must(x509.CreateCertificate(rand.Reader, &s.Certificate, &issuer.Certificate, s.key.Public(), issuer.key))
	if s.edit != nil {
		var signed signedCertificate
		must(asn1.Unmarshal(s.der, &signed))
		s.edit(&signed.TBS)
		digest := sha256.Sum256(must(asn1.Marshal(signed.TBS)))
		signature := must(issuer.key.Sign(rand.Reader, digest[:], crypto.SHA256))
		signed.Signature = asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}
		s.der = must(asn1.Marshal(signed))
	}
	if s.badSignature {
		s.der[len(s.der)-2] ^= 1
	}
	return s
}

func encode(label string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: label, Bytes: der})
}

func (s *spec) keyPEM() []byte {
	return encode("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(s.key)))
}

func certificatesPEM(specs ...*spec) (out []byte) {
	for _, s := range specs {
		out = append(out, encode("CERTIFICATE", s.der)...)
	}
	return out
}

// revocationList returns a DER CRL. Neither server verifies its issuer.
func revocationList(specs []*spec) []byte {
	issuer := newCA()
	issuer.KeyUsage, issuer.SubjectKeyId = x509.KeyUsageCRLSign, []byte{1}
	list := x509.RevocationList{Number: big.NewInt(1), ThisUpdate: issuer.NotBefore, NextUpdate: issuer.NotAfter}
	for _, s := range specs {
		if s.revoked {
			entry := x509.RevocationListEntry{SerialNumber: s.SerialNumber, RevocationTime: issuer.NotBefore}
			list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, entry)
		}
	}
	return must(x509.CreateRevocationList(rand.Reader, &list, &issuer.Certificate, issuer.key))
}
