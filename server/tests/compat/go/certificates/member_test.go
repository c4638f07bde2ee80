package certificates

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"detcd/clients/launch"
)

const patience = 30 * time.Second

func write(t *testing.T, content []byte) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

type files struct{ certificate, key, ca []byte }

// start runs one member with mTLS on both ports and returns their URLs, or nil if it rejects its configuration.
func start(t *testing.T, program string, f files, flags ...string) map[string]string {
	*port += 2
	client, peer := fmt.Sprintf("https://127.0.0.1:%d", *port), fmt.Sprintf("https://127.0.0.1:%d", *port+1)
	log := must(os.Create(write(t, nil)))
	defer log.Close()
	config := launch.Config{Program: program, Name: "default", DataDir: t.TempDir(), ClientURL: client, PeerURL: peer, Log: log,
		Flags: []string{"--heartbeat-interval=10", "--election-timeout=100", "--enable-grpc-gateway=false"}}
	for _, side := range []string{"--", "--peer-"} {
		config.Flags = append(config.Flags, side+"client-cert-auth", side+"cert-file="+write(t, f.certificate),
			side+"key-file="+write(t, f.key), side+"trusted-ca-file="+write(t, f.ca))
	}
	config.Flags = append(config.Flags, flags...)
	member := must(config.Start())
	t.Cleanup(member.Kill)
	logged := func() string { return string(must(os.ReadFile(log.Name()))) }
	err := member.Await(patience, func() bool { return strings.Contains(logged(), "serving client traffic securely") })
	if errors.Is(err, launch.ErrExited) {
		return nil
	}
	if err != nil {
		t.Fatalf("%s did not start:\n%s", program, logged())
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
