package drill

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"slices"
)

const addKubernetesUser = `detcd cert issue kube-apiserver &&
detcd ctl user add kube-apiserver --no-password &&
detcd ctl user grant-role kube-apiserver root`

const runKubernetes = `files=~/detcd-cluster/clients/kube-apiserver
mkdir kubernetes && cd kubernetes && openssl genrsa -out accounts.key 2048 &&
openssl req -x509 -key accounts.key -subj /O=system:masters/CN=admin -out admin.crt &&
exec /mnt/kubernetes/bin/kube-apiserver --etcd-servers="$ETCDCTL_ENDPOINTS" \
  --etcd-cafile=$files/client-ca.crt --etcd-certfile=$files/client.crt --etcd-keyfile=$files/client.key \
  --cert-dir=. --client-ca-file=admin.crt --bind-address=127.0.0.1 --advertise-address=10.0.1.10 \
  --service-cluster-ip-range=10.0.2.0/24 --service-account-issuer=https://detcd.test \
  --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key`

const apiServer = "https://127.0.0.1:6443"

type object struct {
	Metadata struct{ Name, ResourceVersion string }
}

type kubernetes struct {
	http    *http.Client
	created []object
}

func startKubernetes(admin *host) *kubernetes {
	admin.spawn("kube-apiserver", runKubernetes)
	dir := admin.path(home + "/kubernetes")
	config := &tls.Config{
		// The API server generates its own certificate.
		InsecureSkipVerify: true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			pair, err := tls.LoadX509KeyPair(dir+"/admin.crt", dir+"/accounts.key")
			return &pair, err
		},
	}
	return &kubernetes{http: &http.Client{Transport: &http.Transport{TLSClientConfig: config}}}
}

func (k *kubernetes) check(d *drill) {
	const configMaps = apiServer + "/api/v1/namespaces/default/configmaps"
	d.eventually("kube-apiserver's readiness", func() error { return call(k.http, "GET", apiServer+"/readyz", "", nil) })
	var created object
	d.eventually("a write through kube-apiserver", func() error {
		return call(k.http, "POST", configMaps, `{"metadata": {"generateName": "drill-"}}`, &created)
	})
	k.created = append(k.created, created)
	d.eventually("kube-apiserver's watch cache", func() error {
		var cached struct{ Items []object }
		if err := call(k.http, "GET", configMaps+"?resourceVersion=0", "", &cached); err != nil {
			return err
		}
		for _, want := range k.created {
			if !slices.Contains(cached.Items, want) {
				return fmt.Errorf("it lacks %+v", want.Metadata)
			}
		}
		return nil
	})
}
