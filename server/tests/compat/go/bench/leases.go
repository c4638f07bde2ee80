package main

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// expiringLeases grants leases, each with one key, that all expire within the same second.
func expiringLeases(c *cluster, count int) []figure {
	const batch, grantsPerSecondMin = 100, 9000
	ctx, client := context.Background(), c.connect(c.endpoints[0])
	deadline := time.Now().Add(time.Duration(count/grantsPerSecondMin+4) * time.Second)
	grant := c.cpuMicrosPer(count, func() {
		parallel(256, count/batch, func(b int) {
			var puts []clientv3.Op
			for n := range batch {
				left := time.Until(deadline)
				if left < 2*time.Second {
					panic(fmt.Sprintf("fewer than %d leases per second were granted", grantsPerSecondMin))
				}
				lease := must(client.Grant(ctx, int64(left.Seconds())+1)).ID
				puts = append(puts, clientv3.OpPut(fmt.Sprintf("/leased/%d/%d", n, b), "value", clientv3.WithLease(lease)))
			}
			must(client.Txn(ctx).Then(puts...).Commit())
		})
	})
	keys := func() int {
		return int(must(client.Get(ctx, "/leased/", clientv3.WithPrefix(), clientv3.WithCountOnly())).Count)
	}
	time.Sleep(time.Until(deadline) - 200*time.Millisecond)
	expect("keys before the deadline", keys(), count)
	var latencies []float64
	expiry := c.cpuMicrosPer(count, func() { latencies = latenciesMillis(func() bool { return keys() > 0 }, smallPut(client)) })
	return []figure{{"CPU time per grant, µs", grant}, {"CPU time per expiry, µs", expiry},
		{"time from the first expiry to the last, s", time.Since(deadline).Seconds()}, {"longest put meanwhile, ms", quantile(latencies, 1)}}
}
