package certificates

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const patience = 30 * time.Second

func write(t *testing.T, content []byte) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// run starts a program. The channel is closed when it exits; the function kills it.
func run(t *testing.T, command *exec.Cmd) (<-chan struct{}, func()) {
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan struct{})
	go func() { _ = command.Wait(); close(exited) }()
	return exited, func() { _ = command.Process.Kill(); <-exited }
}

type files struct{ certificate, key, ca []byte }

// start runs one member with mTLS on both ports and returns their URLs, or nil if it rejects its configuration.
func start(t *testing.T, program string, f files, flags ...string) map[string]string {
	*port += 2
	client, peer := fmt.Sprintf("https://127.0.0.1:%d", *port), fmt.Sprintf("https://127.0.0.1:%d", *port+1)
	command := exec.Command(program, "--data-dir="+t.TempDir(), "--heartbeat-interval=10", "--election-timeout=100",
		"--listen-client-urls="+client, "--advertise-client-urls="+client, "--enable-grpc-gateway=false",
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--initial-cluster=default="+peer)
	for _, side := range []string{"--", "--peer-"} {
		command.Args = append(command.Args, side+"client-cert-auth", side+"cert-file="+write(t, f.certificate),
			side+"key-file="+write(t, f.key), side+"trusted-ca-file="+write(t, f.ca))
	}
	command.Args = append(command.Args, flags...)
	log := must(os.Create(write(t, nil)))
	defer log.Close()
	command.Stderr = log
	exited, kill := run(t, command)
	t.Cleanup(kill)
	deadline := time.After(patience)
	for !strings.Contains(string(must(os.ReadFile(log.Name()))), "serving client traffic securely") {
		select {
		case <-exited:
			return nil
		case <-deadline:
			t.Fatalf("%s did not start:\n%s", program, must(os.ReadFile(log.Name())))
		case <-time.After(10 * time.Millisecond):
		}
	}
	return map[string]string{"client": client, "peer": peer}
}

// admits reports whether a port serves a request from a client that presents the scenario's chain.
func admits(t *testing.T, url string, s scenario, version uint16) bool {
	config := &tls.Config{
		InsecureSkipVerify:   true, // The server's decision is under test, not this client's.
		MaxVersion:           version,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return s.certificate(), nil },
	}
	client := http.Client{Timeout: patience, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	response, err := client.Get(url + "/version")
	if os.IsTimeout(err) {
		t.Fatalf("%s: %v", s.name, err)
	}
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK
}
