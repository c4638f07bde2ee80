// Package loads runs random concurrent loads against a control server and against detcd, with the same flags and links.
//
// detcd must complete every load within its memory budget, and serve two bystanders meanwhile.
// If the control completes it too, their results must be equal.
package loads

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"detcd/clients/launch"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var (
	detcd   = flag.String("detcd", "detcd", "binary under test")
	control = flag.String("control", "etcd", "etcd, or an earlier release of detcd")
	seed    = flag.Uint64("seed", 1, "seed of the first case")
	cases   = flag.Uint64("cases", 9, "number of cases; consecutive seeds take the loads in turn")
	port    = flag.Int("port", 15600, "first of six free loopback ports")
)

const mib = 1 << 20

// setting is what a case varies besides its load.
type setting struct {
	Members, BudgetBytes, TxnOps, RequestBytes, Connections int
	Clients, Peers                                          shape
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func url(offset int) string { return fmt.Sprintf("http://127.0.0.1:%d", *port+offset) }

func start(t *testing.T, program string, s setting, flags []string) []*launch.Process {
	var peers, advertised []string
	for i := range s.Members {
		link, err := newLink(t.Context(), strings.TrimPrefix(url(3+i), "http://"), s.Peers)
		if err != nil {
			t.Fatal(err)
		}
		advertised = append(advertised, "--initial-advertise-peer-urls=http://"+link)
		peers = append(peers, fmt.Sprintf("m%d=http://%s", i, link))
	}
	// The long election timeout also lengthens the request timeout, for a busy host.
	flags = append(flags, fmt.Sprint("--max-txn-ops=", s.TxnOps), fmt.Sprint("--max-request-bytes=", s.RequestBytes),
		"--election-timeout=3000", "--log-level=error")
	var members []*launch.Process
	for i := range s.Members {
		member, err := launch.Config{
			Program: program, Name: fmt.Sprint("m", i), DataDir: t.TempDir(), ClientURL: url(i), PeerURL: url(3 + i),
			InitialCluster: strings.Join(peers, ","), Flags: append(slices.Clone(flags), advertised[i]), Log: t.Output(),
		}.Start()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(member.Kill)
		members = append(members, member)
	}
	return members
}

// samplePeak returns the most anonymous memory that a member has had, once ctx has ended.
func samplePeak(ctx context.Context, members []*launch.Process) (peakBytes int) {
	for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
		for _, member := range members {
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", member.Pid))
			_, rest, _ := strings.Cut(string(status), "RssAnon:")
			var kib int
			if _, err := fmt.Sscan(rest, &kib); err == nil {
				peakBytes = max(peakBytes, kib<<10)
			}
		}
	}
	return peakBytes
}

type outcome struct {
	result            string
	err, bystanderErr error
	peakBytes         int
}

func run(t *testing.T, program string, s setting, work load, flags ...string) (o outcome) {
	members := start(t, program, s, flags)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	link, err := newLink(ctx, strings.TrimPrefix(url(s.Members-1), "http://"), s.Clients)
	if err != nil {
		t.Fatal(err)
	}
	var all clients
	for range s.Connections + 1 {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{link}, MaxCallSendMsgSize: 1 << 30, Logger: zap.NewNop()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = client.Close() })
		all = append(all, client)
	}
	for ctx.Err() == nil {
		if _, err := all[0].Get(ctx, "ready"); err == nil {
			break
		}
	}
	done, stood := make(chan struct{}), make(chan error)
	var bystanders []*bystander
	for name, client := range map[string]*clientv3.Client{"same": all[0], "other": all[s.Connections]} {
		b, err := newBystander(ctx, client, name)
		if err != nil {
			t.Fatal(err)
		}
		bystanders = append(bystanders, b)
	}
	// They start with the load, because an earlier request would warm its connection up.
	for _, b := range bystanders {
		go func() {
			err := b.run(ctx, done)
			t.Log(b)
			stood <- err
		}()
	}
	peak, began := make(chan int), time.Now()
	go func() { peak <- samplePeak(ctx, members) }()
	o.result, o.err = work(ctx, all[:s.Connections])
	took := time.Since(began).Round(time.Millisecond)
	close(done)
	o.bystanderErr = errors.Join(<-stood, <-stood)
	o.err = errors.Join(o.err, ctx.Err())
	cancel()
	if o.peakBytes = <-peak; o.peakBytes == 0 {
		t.Fatal("no memory use was read")
	}
	t.Logf("%v, peak %d MiB, error %v, bystanders' errors %v", took, o.peakBytes/mib, o.err, o.bystanderErr)
	return o
}

func TestLoads(t *testing.T) {
	for number := *seed; number < *seed+*cases; number++ {
		t.Run(fmt.Sprint(number), func(t *testing.T) {
			random := rand.New(rand.NewPCG(number, 0))
			s := setting{
				Members: pick(random, 1, 1, 3), BudgetBytes: pick(random, 128*mib, 256*mib),
				TxnOps: pick(random, 128, 4096, 16384), RequestBytes: pick(random, 3*mib/2, 8*mib),
				Connections: pick(random, 1, 4, 32), Clients: shape{BytesPerSecond: pick(random, 0, 0, 12_500_000)},
			}
			description, work := draws[number%uint64(len(draws))](random, s)
			t.Logf("%s with %+v", description, s)
			var expected, got outcome
			t.Run("control", func(t *testing.T) { expected = run(t, *control, s, work) })
			t.Run("detcd", func(t *testing.T) {
				got = run(t, *detcd, s, work, fmt.Sprint("--memory-budget-bytes=", s.BudgetBytes))
			})
			switch {
			case got.peakBytes > s.BudgetBytes:
				t.Errorf("detcd exceeded its budget, with %d MiB", got.peakBytes/mib)
			case got.err != nil:
				t.Errorf("detcd did not complete the load: %v", got.err)
			case got.bystanderErr != nil:
				t.Errorf("a bystander of detcd failed: %v", got.bystanderErr)
			case expected.err == nil && got.result != expected.result:
				t.Errorf("detcd: %s\ncontrol: %s", got.result, expected.result)
			}
			if t.Failed() {
				t.Logf("replay: %s -detcd %s -control %s -seed %d -cases 1", os.Args[0], *detcd, *control, number)
			}
		})
	}
}
