// Package rolling upgrades and restarts three members one at a time, then downgrades them, under load and with auth enabled.
package rolling

import (
	"context"
	"flag"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"detcd/clients/launch"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var (
	from = flag.String("from", "detcd", "binary that bootstraps the cluster")
	to   = flag.String("to", "detcd", "binary to upgrade to")
	port = flag.Int("port", 15500, "first of six free loopback ports")

	convert = flag.Bool("convert", true, "convert the data directories before the downgrade")
	format  = flag.String("format", "1", "directory format to convert to")
)

const size = 3

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func clientURL(i int) string { return fmt.Sprintf("http://127.0.0.1:%d", *port+i) }
func peerURL(i int) string   { return clientURL(size + i) }

func start(t *testing.T, program, dir string, i int) *launch.Process {
	member := must(launch.Config{
		Program: program, Name: fmt.Sprint("m", i), DataDir: fmt.Sprintf("%s/m%d", dir, i),
		ClientURL: clientURL(i), PeerURL: peerURL(i),
		InitialCluster: fmt.Sprintf("m0=%s,m1=%s,m2=%s", peerURL(0), peerURL(1), peerURL(2)),
		Flags:          []string{"--bcrypt-cost=4", "--snapshot-count=100", "--log-level=error"},
		Log:            t.Output(),
	}.Start())
	t.Cleanup(member.Kill)
	return member
}

// connect returns once a member serves, because the client authenticates first.
func connect(t *testing.T, urls ...string) *clientv3.Client {
	config := clientv3.Config{Endpoints: urls, Username: "root", Password: "root", DialTimeout: time.Minute, Logger: zap.NewNop()}
	client := must(clientv3.New(config))
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// expectNoWitness runs while member 0 has an earlier release, and the others have the new one.
func expectNoWitness(t *testing.T) {
	// Members refuse every addition during their first 5 s.
	time.Sleep(6 * time.Second)
	for i := range size {
		output, err := exec.Command(*to, "ctl", "--user=root:root", "--endpoints="+clientURL(i),
			"member", "add", "w", "--witness", "--peer-urls=unix://"+t.TempDir()+"/witness").CombinedOutput()
		if err == nil || !strings.Contains(string(output), "release") {
			t.Errorf("adding a witness through member %d: %v: %s", i, err, output)
		}
	}
}

func TestRollingUpgrade(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	dir := t.TempDir()
	var members [size]*launch.Process
	for i := range members {
		members[i] = start(t, *from, dir, i)
	}
	admin := connect(t, clientURL(0))
	must(admin.UserAdd(ctx, "root", "root"))
	must(admin.UserGrantRole(ctx, "root", "root"))
	must(admin.AuthEnable(ctx))

	var (
		acknowledged  sync.Map
		count, failed atomic.Int64
		done          atomic.Bool
		writers       sync.WaitGroup
	)
	for writer := range 4 {
		client := connect(t, clientURL(0), clientURL(1), clientURL(2))
		writers.Go(func() {
			for n := 0; !done.Load() && ctx.Err() == nil; n++ {
				key := fmt.Sprintf("load/%d/%d", writer, n)
				if response, err := client.Put(ctx, key, strings.Repeat("v", 256)); err == nil {
					acknowledged.Store(key, response.Header.Revision)
					count.Add(1)
				} else {
					failed.Add(1)
				}
			}
		})
	}
	roll := func(program string, converts bool) {
		for i, member := range members {
			for target := count.Load() + 300; count.Load() < target; time.Sleep(10 * time.Millisecond) {
				must(0, ctx.Err())
			}
			must(0, member.Stop())
			if converts {
				command := exec.Command(*to, "convert", "--to-format="+*format, fmt.Sprintf("--data-dir=%s/m%d", dir, i))
				if output, err := command.CombinedOutput(); err != nil {
					t.Fatalf("detcd convert: %v: %s", err, output)
				}
			}
			members[i] = start(t, program, dir, i)
			connect(t, clientURL(i))
			// The releases of formats 3 and 4 support witnesses.
			if converts && i == 0 && *from != *to && *format < "3" {
				expectNoWitness(t)
			}
		}
		t.Logf("%d writes acknowledged so far, %d failed in this round", count.Load(), failed.Swap(0))
	}
	roll(*to, false)

	// Each watch is tied to one member and must survive its restart.
	var watches []clientv3.WatchChan
	for i := range 36 {
		watches = append(watches, connect(t, clientURL(i%size)).Watch(ctx, "end", clientv3.WithRev(1)))
	}
	roll(*to, false)
	// A leader that outlasts the rollback of member 0 must forget what that member supported.
	first := connect(t, clientURL(0))
	if status := must(first.Status(ctx, clientURL(0))); *from != *to && status.Leader == status.Header.MemberId {
		must(first.MoveLeader(ctx, must(first.Status(ctx, clientURL(1))).Header.MemberId))
	}
	roll(*from, *convert)
	done.Store(true)
	writers.Wait()
	revision := must(connect(t, clientURL(0)).Put(ctx, "end", "")).Header.Revision
	for i, watch := range watches {
		if response := <-watch; len(response.Events) != 1 {
			t.Errorf("watch %d ended: %v", i, response.Err())
		}
	}

	hashes := map[uint32]bool{}
	for i := range members {
		client, stored := connect(t, clientURL(i)), map[any]any{}
		for _, kv := range must(client.Get(ctx, "load/", clientv3.WithPrefix())).Kvs {
			stored[string(kv.Key)] = kv.ModRevision
		}
		for key, written := range acknowledged.Range {
			if stored[key] != written {
				t.Fatalf("member %d has %s at revision %v, acknowledged at %v", i, key, stored[key], written)
			}
		}
		hashes[must(client.HashKV(ctx, clientURL(i), revision)).Hash] = true
	}
	if len(hashes) != 1 {
		t.Errorf("the members' hashes differ: %v", hashes)
	}
}
