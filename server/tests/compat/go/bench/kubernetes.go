package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// kubernetes creates objects of 2 to 8 KiB and updates each twice by compare-and-swap, under prefix watches with
// previous values. Each pass starts with a compaction and runs beside a paged list.
func kubernetes(c *cluster, objects int) []figure {
	const resources, passes = 10, 3
	ctx, client := context.Background(), c.connect(c.endpoints[0])
	value, revisions := strings.Repeat("v", 8<<10), make([]int64, objects)
	latencies := make([]float64, passes*objects)
	var readers sync.WaitGroup
	for resource := range resources {
		events := c.connect(c.endpoints[0]).Watch(ctx, fmt.Sprintf("/registry/%d/", resource),
			clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
		<-events
		readers.Go(func() {
			for left := passes * objects / resources; left > 0; {
				response := <-events
				check(response.Err())
				left -= len(response.Events)
			}
		})
	}
	swap := func(n int) {
		key := fmt.Sprintf("/registry/%d/namespace-%d/object-%d", n%resources, n%997, n)
		revisions[n] = compareAndSwap(client, key, value[:2<<10+n*7919%(6<<10)], revisions[n])
	}
	micros := c.cpuMicrosPer(passes*objects, func() {
		for pass := range passes {
			var lister sync.WaitGroup
			if pass > 0 {
				// Half a pass back, because a watcher that is behind the compaction is cancelled.
				must(client.Compact(ctx, revisions[objects/2]))
				revision := must(client.Get(ctx, "revision")).Header.Revision
				lister.Go(func() { expect("listed objects", listInPages(client, revision), objects) })
			}
			parallel(64, objects, func(n int) {
				started := time.Now()
				swap(n)
				latencies[pass*objects+n] = time.Since(started).Seconds() * 1000
			})
			lister.Wait()
		}
		readers.Wait()
	})
	return []figure{{"CPU time per write, with its event, list and compaction, µs", micros}, {"write latency, p99, ms", quantile(latencies, 0.99)}}
}

func listInPages(client *clientv3.Client, revision int64) (count int) {
	for from := "/registry/"; ; {
		page := must(client.Get(context.Background(), from, clientv3.WithRange("/registry0"), clientv3.WithLimit(500), clientv3.WithRev(revision)))
		if count += len(page.Kvs); !page.More {
			return count
		}
		from = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
	}
}
