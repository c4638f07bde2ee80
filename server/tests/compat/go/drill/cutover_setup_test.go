package drill

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
)

// Patroni's certificate has no name, because etcd's JSON gateway rejects one.
const issueCertificates = `set -e
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
openssl req -x509 $key -subj /CN=ca -keyout ca.key -out ca.crt
issue() {
  openssl req -x509 $key -CA ca.crt -CAkey ca.key -subj "$2" -keyout $1.key -out $1.crt -addext basicConstraints=CA:FALSE \
    -addext extendedKeyUsage=serverAuth,clientAuth -addext subjectAltName=IP:127.0.0.1,IP:10.0.1.1,IP:10.0.1.2,IP:10.0.1.3
}
issue member /O=members
for name in root app kube-apiserver patroni; do
  mkdir -p detcd-cluster/clients/$name
  cp ca.crt detcd-cluster/clients/$name/client-ca.crt
  issue detcd-cluster/clients/$name/client "$([ $name = patroni ] && echo /O=patroni || echo /CN=$name)"
done
for type in crt key; do cp detcd-cluster/clients/root/client.$type root.$type; done`

const etcdSettings = `ETCD_NAME=m%[1]d
ETCD_INITIAL_CLUSTER=m1=https://10.0.1.1:2380,m2=https://10.0.1.2:2380,m3=https://10.0.1.3:2380
ETCD_LISTEN_PEER_URLS=https://10.0.1.%[1]d:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=https://10.0.1.%[1]d:2380
ETCD_LISTEN_CLIENT_URLS=https://127.0.0.1:2379,https://10.0.1.%[1]d:2379
ETCD_LISTEN_METRICS_URLS=http://127.0.0.1:2381
ETCD_ADVERTISE_CLIENT_URLS=https://10.0.1.%[1]d:2379
ETCD_CERT_FILE=/etc/etcd/member.crt
ETCD_KEY_FILE=/etc/etcd/member.key
ETCD_TRUSTED_CA_FILE=/etc/etcd/ca.crt
ETCD_CLIENT_CERT_AUTH=true
ETCD_PEER_CERT_FILE=/etc/etcd/member.crt
ETCD_PEER_KEY_FILE=/etc/etcd/member.key
ETCD_PEER_TRUSTED_CA_FILE=/etc/etcd/ca.crt
ETCD_PEER_CLIENT_CERT_AUTH=true
`

const addUsers = `set -e
for name in root app kube-apiserver; do detcd ctl user add $name --no-password; done
detcd ctl --command-timeout 30s user add patroni:secret
for name in root app patroni; do detcd ctl role add $name && detcd ctl user grant-role $name $name; done
detcd ctl user grant-role kube-apiserver root
detcd ctl role grant-permission app readwrite /app/ --prefix
detcd ctl role grant-permission patroni readwrite /service/ --prefix
detcd ctl auth enable`

// Stands in for ssh on the members. This process has the administrator's address.
const sshClient = `#!/bin/bash
while [ "$1" = -o ]; do shift 2; done
exec curl -sS --fail-with-body --data-binary "${*:2}" "http://10.0.1.10:2222/$1"
`

const adminVariables = `export ETCDCTL_ENDPOINTS=https://10.0.1.1:2379,https://10.0.1.2:2379,https://10.0.1.3:2379
export ETCDCTL_CACERT=ca.crt ETCDCTL_CERT=root.crt ETCDCTL_KEY=root.key
`

func (d *drill) serveSSH() {
	for _, member := range d.members {
		must(0, os.WriteFile(member.path("/usr/local/sbin/ssh"), []byte(sshClient), 0o755))
	}
	handler := func(response http.ResponseWriter, request *http.Request) {
		number := must(strconv.Atoi(request.URL.Path[len("/10.0.1."):]))
		if _, err := d.members[number-1].try(string(must(io.ReadAll(request.Body)))); err != nil {
			http.Error(response, err.Error(), http.StatusInternalServerError)
		}
	}
	go http.Serve(must(net.Listen("tcp", "10.0.1.10:2222")), http.HandlerFunc(handler))
}

// startEtcd leaves a secure etcd cluster with running clients, and detcd's package installed beside it.
func (d *drill) startEtcd() {
	system("cp", *newPackage, scratch+"/shared/detcd_new.deb")
	system("cp", *etcdBinary, scratch+"/shared/etcd")
	d.admin = newHost(d.T, "admin", 0)
	d.install(d.admin, "new")
	d.admin.run("systemctl stop detcd\n" + issueCertificates)
	for number := 1; number <= 3; number++ {
		member := newHost(d.T, fmt.Sprint("m", number), number)
		d.members = append(d.members, member)
		for _, pattern := range []string{"/member.*", "/ca.crt"} {
			d.admin.send(home+pattern, member, "/etc/etcd")
		}
		system("cp", supportFile("etcd.service"), member.path("/usr/lib/systemd/system"))
		must(0, os.WriteFile(member.path("/etc/default/etcd"), fmt.Appendf(nil, etcdSettings, number), 0o644))
		d.admin.send(home+"/root.*", member, home)
		member.run("useradd --system --user-group etcd && chown etcd /etc/etcd/* && systemctl enable --now etcd")
		member.run("dpkg --no-triggers --install /mnt/detcd_new.deb && echo export ETCDCTL_CERT=root.crt ETCDCTL_KEY=root.key >~/.variables")
	}
	d.serveSSH()
	must(0, os.WriteFile(d.admin.path(home+"/.variables"), []byte(adminVariables), 0o644))
	d.eventually("etcd", d.admin.succeeds("detcd ctl endpoint health"))
	d.admin.run(addUsers)
	d.startClients()
}
