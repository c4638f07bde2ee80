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
    -addext extendedKeyUsage=serverAuth,clientAuth -addext subjectAltName=IP:10.0.1.1,IP:10.0.1.2,IP:10.0.1.3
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
ETCD_LISTEN_CLIENT_URLS=https://10.0.1.%[1]d:2379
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

// Stands in for ssh on the administrator's host, which shares its network with this process.
const sshClient = `#!/bin/bash
exec curl -sS --fail-with-body --data-binary "${*:2}" "http://127.0.0.1:2222/$1"
`

func (d *drill) serveSSH() {
	must(0, os.WriteFile(d.admin.path("/usr/local/sbin/ssh"), []byte(sshClient), 0o755))
	handler := func(response http.ResponseWriter, request *http.Request) {
		number := must(strconv.Atoi(request.URL.Path[len("/10.0.1."):]))
		if _, err := d.members[number-1].try(string(must(io.ReadAll(request.Body)))); err != nil {
			http.Error(response, err.Error(), http.StatusInternalServerError)
		}
	}
	go http.Serve(must(net.Listen("tcp", "127.0.0.1:2222")), http.HandlerFunc(handler))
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
		member.run(fmt.Sprintf("echo NAME=m%[1]d HOST=10.0.1.%[1]d >~/.variables && systemctl enable --now etcd", number))
		member.run("dpkg --no-triggers --install /mnt/detcd_new.deb && chgrp detcd /etc/etcd/* && chmod g+r /etc/etcd/*")
	}
	d.serveSSH()
	d.paste(d.admin, "cutover-variables")
	d.eventually("etcd", d.admin.succeeds("detcd ctl endpoint health"))
	d.admin.run(addUsers)
	d.startClients()
}
