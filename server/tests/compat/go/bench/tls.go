package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
)

// mutualTLS writes one self-signed certificate for all members and clients, and returns how each of them uses it.
func mutualTLS(dir string) (memberFlags, loadFlags []string, client *tls.Config) {
	info := must(transport.SelfCert(zap.NewNop(), dir, []string{"127.0.0.1:0"}, 1, x509.ExtKeyUsageClientAuth))
	info.TrustedCAFile = info.CertFile
	for _, side := range []string{"", "peer-"} {
		for _, flag := range []string{"cert-file=" + info.CertFile, "key-file=" + info.KeyFile, "trusted-ca-file=" + info.CertFile, "client-cert-auth"} {
			memberFlags = append(memberFlags, fmt.Sprint("--", side, flag))
		}
	}
	return memberFlags, []string{"--cert=" + info.CertFile, "--key=" + info.KeyFile, "--cacert=" + info.CertFile}, must(info.ClientConfig())
}
