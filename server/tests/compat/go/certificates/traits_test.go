package certificates

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/hex"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"strings"
	"time"
)

// A trait is one deviation from an ordinary certificate.
type trait struct {
	name  string
	apply func(*spec)
}

// stricter marks a documented difference (docs/security.md): detcd may reject the case although etcd accepts it.
const stricter = " (stricter)"

var (
	rsa1024 = must(rsa.GenerateKey(rand.Reader, 1024))
	rsa2048 = must(rsa.GenerateKey(rand.Reader, 2048))
	rsa3072 = must(rsa.GenerateKey(rand.Reader, 3072))
)

func curveKey(curve elliptic.Curve) crypto.Signer { return must(ecdsa.GenerateKey(curve, rand.Reader)) }

func key(name string, key crypto.Signer, signsWith x509.SignatureAlgorithm) trait {
	return trait{fmt.Sprint(name, " key signing with ", signsWith), func(s *spec) { s.key, s.signsWith = key, signsWith }}
}

var keys = []trait{
	key("RSA 1024"+stricter, rsa1024, x509.SHA256WithRSA),
	key("RSA 2048", rsa2048, x509.SHA1WithRSA),
	key("RSA 2048", rsa2048, x509.SHA256WithRSA),
	key("RSA 2048", rsa2048, x509.SHA512WithRSA),
	key("RSA 2048", rsa2048, x509.SHA256WithRSAPSS),
	key("RSA 3072", rsa3072, x509.SHA384WithRSAPSS),
	key("P-224"+stricter, curveKey(elliptic.P224()), x509.ECDSAWithSHA256),
	key("P-256", curveKey(elliptic.P256()), x509.ECDSAWithSHA1),
	key("P-256", curveKey(elliptic.P256()), x509.ECDSAWithSHA512),
	key("P-384", curveKey(elliptic.P384()), x509.ECDSAWithSHA256),
	key("P-521", curveKey(elliptic.P521()), x509.ECDSAWithSHA512),
	key("Ed25519", ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), x509.PureEd25519),
}

func edited(name string, edit func(*tbsCertificate)) trait {
	return trait{name, func(s *spec) { s.edit = edit }}
}

// extension adds 2.5.29.id with a value in hexadecimal DER. It is critical if the name says so.
func extension(name string, id int, value string) trait {
	added := pkix.Extension{Id: []int{2, 5, 29, id}, Critical: strings.HasPrefix(name, "critical"), Value: must(hex.DecodeString(value))}
	return trait{name, func(s *spec) { s.ExtraExtensions = append(s.ExtraExtensions, added) }}
}

func usages(list ...x509.ExtKeyUsage) trait {
	return trait{fmt.Sprint("usages ", list), func(s *spec) { s.ExtKeyUsage = list }}
}

func commonNames(tag int, values ...string) trait {
	return trait{fmt.Sprintf("CN %q with tag %d", values, tag), func(s *spec) {
		for _, value := range values {
			name := pkix.AttributeTypeAndValue{Type: []int{2, 5, 4, 3}, Value: asn1.RawValue{Tag: tag, Bytes: []byte(value)}}
			s.Subject.ExtraNames = append(s.Subject.ExtraNames, name)
		}
	}}
}

var (
	ordinary      = trait{"ordinary", func(*spec) {}}
	version1      = edited("version 1", func(c *tbsCertificate) { c.Version, c.Extensions = 0, nil })
	expired       = trait{"expired", func(s *spec) { s.NotAfter = time.Now().Add(-time.Hour) }}
	pathLength0   = trait{"pathlen 0", func(s *spec) { s.MaxPathLen, s.MaxPathLenZero = 0, true }}
	requirePolicy = extension("critical requireExplicitPolicy 0", 36, "3003800100")
	inhibitAny    = extension("critical inhibitAnyPolicy 0", 54, "020100")
	policies      = []trait{
		ordinary,
		extension("critical policy A", 32, "3006300406022a03"),
		extension("policy B", 32, "3006300406022a04"),
		extension("anyPolicy", 32, "300830060604551d2000"),
	}
)

// wellFormed traits are also combined at random.
var wellFormed = []trait{
	ordinary, version1, expired, pathLength0,
	edited("version 2", func(c *tbsCertificate) { c.Version, c.Extensions = 1, nil }),
	{"not yet valid", func(s *spec) { s.NotBefore = time.Now().Add(time.Hour) }},
	{"valid from 1960 to 9999", func(s *spec) { s.NotBefore, s.NotAfter = time.Unix(-3e8, 0), time.Unix(253402300799, 0) }},
	{"CA:TRUE", func(s *spec) { s.BasicConstraintsValid, s.IsCA = true, true }},
	{"CA:FALSE", func(s *spec) { s.BasicConstraintsValid, s.IsCA = true, false }},
	{"no basic constraints", func(s *spec) { s.BasicConstraintsValid, s.IsCA = false, false }},
	{"pathlen 1", func(s *spec) { s.MaxPathLen = 1 }},
	{"keyCertSign", func(s *spec) { s.KeyUsage = x509.KeyUsageCertSign }},
	{"digitalSignature", func(s *spec) { s.KeyUsage = x509.KeyUsageDigitalSignature }},
	usages(x509.ExtKeyUsageServerAuth),
	usages(x509.ExtKeyUsageClientAuth),
	usages(x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth),
	usages(x509.ExtKeyUsageAny),
	usages(x509.ExtKeyUsageCodeSigning),
	{"unknown usage", func(s *spec) { s.UnknownExtKeyUsage = []asn1.ObjectIdentifier{{1, 2, 3}} }},
	{"revoked", func(s *spec) { s.revoked = true }},
	{"30-byte serial", func(s *spec) { s.SerialNumber.Lsh(s.SerialNumber, 230) }},
	{"CRL and OCSP URLs", func(s *spec) { s.CRLDistributionPoints, s.OCSPServer = []string{"file:///a"}, []string{"file:///b"} }},
	commonNames(asn1.TagUTF8String, "member", "other"),
	commonNames(asn1.TagUTF8String, "other", "member"),
	commonNames(asn1.TagBMPString, "\x00m\x00e\x00m\x00b\x00e\x00r"),
	commonNames(asn1.TagT61String, "m\xe9mber"),
	commonNames(asn1.TagPrintableString, "*.a&b"),
	extension("unknown extension", 99, "0500"),
	extension("unrelated authority key ID", 35, "3003800107"),
}

var unusual = []trait{
	requirePolicy, inhibitAny, policies[1],
	{"bad signature", func(s *spec) { s.badSignature = true }},
	edited("version 4", func(c *tbsCertificate) { c.Version = 3 }),
	edited("version 1 with extensions"+stricter, func(c *tbsCertificate) { c.Version = 0 }),
	edited("zero serial", func(c *tbsCertificate) { c.Serial = big.NewInt(0) }),
	edited("negative serial", func(c *tbsCertificate) { c.Serial = big.NewInt(-1e9) }),
	edited("duplicate extension", func(c *tbsCertificate) { c.Extensions = append(c.Extensions, c.Extensions[0]) }),
	edited("different inner algorithm", func(c *tbsCertificate) { c.Algorithm.FullBytes[len(c.Algorithm.FullBytes)-1]++ }),
	commonNames(asn1.TagPrintableString, "a_b"),
	commonNames(asn1.TagUTF8String, "\xff"),
	commonNames(asn1.TagUTF8String, "member\x00x"),
	commonNames(asn1.TagIA5String, "é"),
	commonNames(asn1.TagNumericString, "member"),
	commonNames(asn1.TagBMPString, "\xd8\x3d\xde\x00"),
	commonNames(asn1.TagOctetString, "member"),
	commonNames(asn1.TagBitString, "\x00member"),
	commonNames(asn1.TagGeneralString, "member"),
	extension("critical unknown extension", 99, "0500"),
	extension("critical subject key ID", 14, "040107"),
	extension("critical authority key ID", 35, "3003800107"),
	extension("critical issuer alternative name", 18, "3003820161"),
	extension("malformed issuer alternative name", 18, "05"),
	extension("critical SAN", 17, "300687047f000001"),
	extension("critical SAN of an unknown type", 17, "300488022a03"),
	extension("SAN with a 3-byte IP address", 17, "300b87047f00000187037f0000"),
	extension("non-ASCII SAN", 17, "300a87047f0000018202c3a9"),
	extension("SAN with an invalid URI", 17, "300f87047f0000018607613a2f2f622063"),
	extension("empty SAN", 17, "3000"),
	extension("malformed SAN", 17, "0500"),
	extension("empty key usage", 15, "030100"),
	extension("malformed key usage", 15, "0500"),
	extension("empty extended key usage", 37, "3000"),
	extension("malformed extended key usage", 37, "30020500"),
	extension("explicit CA:FALSE", 19, "3003010100"),
	extension("pathlen without CA", 19, "3003020100"),
	extension("negative pathlen", 19, "30060101ff0201ff"),
	extension("BER boolean", 19, "3003010101"),
	extension("BER length", 19, "3081030101ff"),
	extension("basic constraints in a SET", 19, "31030101ff"),
	extension("duplicate policy", 32, "300c300406022a03300406022a03"),
	extension("malformed policies", 32, "30020500"),
	extension("malformed CRL distribution points", 31, "30020500"),
	extension("requireExplicitPolicy 1", 36, "3003800101"),
	extension("requireExplicitPolicy 2", 36, "3003800102"),
	extension("critical policy mapping", 33, "300a300806022a0306022a04"),
	extension("empty name constraints", 30, "3000"),
	extension("malformed excluded subtree", 30, "3008a00430028200a105"),
	extension("unknown name constraint", 30, "3008a006300488022a03"),
	extension("critical unknown name constraint", 30, "3008a006300488022a03"),
	extension("name constraint with a minimum", 30, "3012a110300e82096c6f63616c686f7374800100"),
	extension("name constraint with a sparse mask", 30, "300ea00c300a87087f000001ff00ff00"),
}

// names replaces the SANs. Each is written as in OpenSSL, such as "DNS:localhost".
func names(list ...string) trait {
	return trait{fmt.Sprint("names ", list), func(s *spec) {
		s.DNSNames, s.IPAddresses = nil, nil
		for _, name := range list {
			switch kind, value, _ := strings.Cut(name, ":"); kind {
			case "DNS":
				s.DNSNames = append(s.DNSNames, value)
			case "IP":
				s.IPAddresses = append(s.IPAddresses, net.ParseIP(value))
			case "email":
				s.EmailAddresses = append(s.EmailAddresses, value)
			case "URI":
				s.URIs = append(s.URIs, must(url.Parse(value)))
			}
		}
	}}
}

func constraint(kind, value string, permitted bool) trait {
	return trait{fmt.Sprintf("constraint %s:%s permitted=%t", kind, value, permitted), func(s *spec) {
		dns, ip, email, uri := &s.ExcludedDNSDomains, &s.ExcludedIPRanges, &s.ExcludedEmailAddresses, &s.ExcludedURIDomains
		if permitted {
			dns, ip, email, uri = &s.PermittedDNSDomains, &s.PermittedIPRanges, &s.PermittedEmailAddresses, &s.PermittedURIDomains
		}
		s.PermittedDNSDomainsCritical = true
		if _, network, err := net.ParseCIDR(value); err == nil {
			*ip = append(*ip, network)
			return
		}
		list := map[string]*[]string{"DNS": dns, "email": email, "URI": uri}[kind]
		*list = append(*list, value)
	}}
}

// Each constraint is tried with each name of its kind.
var nameKinds = []struct {
	kind               string
	constraints, names []string
}{
	{"DNS", []string{"etcd.test", ".etcd.test", "A.etcd.test", "", "etcd.test."},
		[]string{"etcd.test", "a.etcd.test", "A.ETCD.test", "*.etcd.test", "*.test", "a*.etcd.test", "*.*.test", "xetcd.test", "a.etcd.test.", "*"}},
	{"IP", []string{"127.0.0.0/8", "10.0.0.0/8", "0.0.0.0/0", "fd00::/8"}, []string{"127.0.0.2", "10.1.2.3", "fd00::1"}},
	{"email", []string{"etcd.test", ".etcd.test", "a@etcd.test"}, []string{"a@ETCD.test", "A@etcd.test", "a@b.etcd.test", "a"}},
	{"URI", []string{"etcd.test", ".etcd.test"}, []string{"spiffe://etcd.test/a", "x://u@a.etcd.test:1", "x://b.test", "urn:a", "x://10.0.0.1"}},
}
