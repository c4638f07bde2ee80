package console

import (
	"context"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"detcd/clients/launch"
	"go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var binary = flag.String("detcd", "", "the program to start (required)")

// bound is how long anything may take: machines may be slow.
const bound = time.Minute

// member is a member with new data, and a client of it.
type member struct {
	*clientv3.Client
	t      *testing.T
	url    string
	config launch.Config
	log    string
	run    *launch.Process
}

// start starts a member alone.
func start(t *testing.T, flags ...string) *member {
	t.Helper()
	return startAll(t, []string{"harbour"}, flags...)[0]
}

// startAll starts the members of a cluster by their names. They end with the test.
func startAll(t *testing.T, names []string, flags ...string) []*member {
	t.Helper()
	if *binary == "" {
		t.Fatal("usage: console.test -detcd PROGRAM [-picture FILE]")
	}
	path, err := filepath.Abs(*binary)
	if err != nil {
		t.Fatal(err)
	}
	var members []*member
	var cluster []string
	for _, name := range names {
		client, peer := "http://"+freeAddress(t), "http://"+freeAddress(t)
		cluster = append(cluster, name+"="+peer)
		members = append(members, &member{t: t, url: client, log: filepath.Join(t.TempDir(), "log"), config: launch.Config{
			Program: path, Name: name, DataDir: t.TempDir(), ClientURL: client, PeerURL: peer, Flags: flags,
		}})
	}
	for _, m := range members {
		m.config.InitialCluster = strings.Join(cluster, ",")
		m.run = m.process()
		t.Cleanup(func() {
			m.end()
			if log, _ := os.ReadFile(m.log); t.Failed() {
				t.Logf("%s said:\n%s", m.url, log)
			}
		})
	}
	for _, m := range members {
		m.ready()
		m.Client = m.client("", "")
	}
	return members
}

func freeAddress(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	return listener.Addr().String()
}

// client is one with a password, or without.
func (m *member) client(user, password string) *clientv3.Client {
	m.t.Helper()
	config := clientv3.Config{
		Endpoints: []string{m.url}, DialTimeout: bound, Logger: zap.NewNop(), Username: user, Password: password,
	}
	client, err := clientv3.New(config)
	if err != nil {
		m.t.Fatalf("connect as %q: %v", user, err)
	}
	m.t.Cleanup(func() { _ = client.Close() })
	return client
}

// again restarts the member with its data.
func (m *member) again() {
	m.t.Helper()
	m.run = m.process()
	m.ready()
}

func (m *member) process() *launch.Process {
	m.t.Helper()
	log, err := os.OpenFile(m.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		m.t.Fatal(err)
	}
	defer log.Close()
	m.config.Log = log
	run, err := m.config.Start()
	if err != nil {
		m.t.Fatal(err)
	}
	return run
}

// ready waits until the member serves clients.
func (m *member) ready() {
	m.t.Helper()
	err := m.run.Await(bound, func() bool {
		response, err := http.Get(m.url + "/readyz")
		if err != nil {
			return false
		}
		defer response.Body.Close()
		return response.StatusCode == http.StatusOK
	})
	if err != nil {
		m.t.Fatalf("%s is not ready: %v", m.url, err)
	}
}

// end kills the member.
func (m *member) end() { m.run.Kill() }

// put writes a key.
func (m *member) put(key, value string, options ...clientv3.OpOption) {
	m.t.Helper()
	m.do("put", func(ctx context.Context) error {
		_, err := m.Put(ctx, key, value, options...)
		return err
	})
}

// do calls the member, and fails the test where that fails.
func (m *member) do(what string, call func(context.Context) error) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), bound)
	defer cancel()
	if err := call(ctx); err != nil {
		m.t.Fatalf("%s: %v", what, err)
	}
}

// fill writes this many keys, a hundred in each transaction.
func (m *member) fill(count int, key string) {
	m.t.Helper()
	for from := 0; from < count; from += 100 {
		puts := make([]clientv3.Op, 100)
		for i := range puts {
			puts[i] = clientv3.OpPut(fmt.Sprintf(key, from+i), fmt.Sprint("value ", from+i))
		}
		m.do("fill", func(ctx context.Context) error {
			_, err := m.Txn(ctx).Then(puts...).Commit()
			return err
		})
	}
}
