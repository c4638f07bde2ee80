package main

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"time"

	"detcd/clients/launch"
)

// apiServer is a kube-apiserver on loopback.
type apiServer struct {
	*launch.Process
	url    string
	client *http.Client
}

func startAPIServer(store *cluster, port int) *apiServer {
	key := x509.MarshalPKCS1PrivateKey(must(rsa.GenerateKey(rand.Reader, 2048)))
	check(os.WriteFile(store.dir+"/accounts.key", pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: key}), 0o600))
	check(os.WriteFile(store.dir+"/tokens.csv", []byte("dummy,admin,admin,system:masters\n"), 0o600))
	command := exec.Command("kube-apiserver", "--etcd-servers="+strings.Join(store.endpoints, ","), "--cert-dir=.",
		"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", fmt.Sprint("--secure-port=", port),
		"--service-cluster-ip-range=10.0.0.0/24", "--token-auth-file=tokens.csv", "--disable-admission-plugins=ServiceAccount",
		"--service-account-issuer=https://detcd.test", "--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key",
		// With the default of an hour, the number of events would never level off.
		"--event-ttl=10m")
	log := must(os.Create(store.dir + "/apiserver.log"))
	defer log.Close()
	command.Dir, command.Stderr = store.dir, log
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true}
	a := &apiServer{must(launch.Run(command)), fmt.Sprint("https://127.0.0.1:", port), &http.Client{Transport: transport}}
	err := a.Await(2*time.Minute, func() bool {
		status, _ := a.send(http.MethodGet, "/readyz", "")
		return status == http.StatusOK
	})
	if err != nil {
		panic(fmt.Sprintf("kube-apiserver: %v; see %s", err, log.Name()))
	}
	return a
}

// send returns the status 0 and the error if no complete response arrives within the kubelet's timeout.
func (a *apiServer) send(method, path, body string) (status int, response []byte) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	request := must(http.NewRequestWithContext(ctx, method, a.url+path, strings.NewReader(body)))
	request.Header.Set("Authorization", "Bearer dummy")
	request.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	reply, err := a.client.Do(request)
	if err == nil {
		defer reply.Body.Close()
		response, err = io.ReadAll(reply.Body)
	}
	if err != nil {
		return 0, []byte(err.Error())
	}
	return reply.StatusCode, response
}
