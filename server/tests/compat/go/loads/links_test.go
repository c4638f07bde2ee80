package loads

import (
	"context"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var compared = flag.String("compare", "", "etcd and earlier releases, separated by commas, for TestLinks")

func puts(count, valueBytes int) load {
	value := strings.Repeat("v", valueBytes)
	return func(ctx context.Context, all clients) (string, error) {
		_, err := all.each(count, func(client *clientv3.Client, i int) (any, error) { return client.Put(ctx, key(i), value) })
		return "", err
	}
}

// TestLinks is a benchmark: it logs the bystanders' latencies over fast, slow and distant links. It fails only on detcd's errors.
func TestLinks(t *testing.T) {
	if *compared == "" {
		t.Skip("needs -compare")
	}
	for _, c := range []struct {
		name          string
		clients, peer shape
		connections   int
		work          load
	}{
		{name: "fast", work: puts(300, 1_000_000)},
		{name: "slow client", clients: shape{BytesPerSecond: 5_000_000}, work: puts(100, 1_000_000)},
		{name: "many slow clients", clients: shape{BytesPerSecond: 12_500_000}, connections: 200, work: puts(3000, 100_000)},
		{name: "slow peers", peer: shape{BytesPerSecond: 1_250_000, IsPerConnection: true}, work: puts(2000, 15_000)},
		{name: "distant", clients: shape{RoundTrip: 250 * time.Millisecond}, work: puts(1, 1_400_000)},
	} {
		s := setting{Members: 1, BudgetBytes: 256 * mib, TxnOps: 128, RequestBytes: 3 * mib / 2, Connections: max(c.connections, 1), Clients: c.clients, Peers: c.peer}
		if c.peer != (shape{}) {
			s.Members = 3
		}
		t.Run(c.name+"/detcd", func(t *testing.T) {
			if got := run(t, *detcd, s, c.work, fmt.Sprint("--memory-budget-bytes=", s.BudgetBytes)); got.err != nil || got.bystanderErr != nil {
				t.Errorf("replay: -detcd %s -compare %s -test.run %s", *detcd, *compared, t.Name())
			}
		})
		for i, program := range strings.Split(*compared, ",") {
			t.Run(fmt.Sprint(c.name, "/control", i+1), func(t *testing.T) {
				// etcd ignores the variable.
				t.Setenv("ETCD_MEMORY_BUDGET_BYTES", fmt.Sprint(s.BudgetBytes))
				run(t, program, s, c.work)
			})
		}
	}
}
