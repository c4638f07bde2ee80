package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	bulkWriters    = 200
	bulkValueBytes = 256 << 10
	phase          = 3 * time.Second
)

// placement gives the members that the two clients use. Member 0 is the leader.
type placement struct {
	name                 string
	members, bulk, small int
}

var placements = []placement{
	{"fairness, 1 member", 1, 0, 0},
	{"fairness, both on the leader", 3, 0, 0},
	{"fairness, both on a follower", 3, 1, 1},
	{"fairness, different followers", 3, 1, 2},
}

// latenciesMillis sends one request at a time, 5 ms apart, for as long as goOn returns true.
func latenciesMillis(goOn func() bool, request func()) (samples []float64) {
	for len(samples) == 0 || goOn() {
		started := time.Now()
		request()
		samples = append(samples, time.Since(started).Seconds()*1000)
		time.Sleep(5 * time.Millisecond)
	}
	return samples
}

// A put that times out counts with the time that it took. etcd's can under the bulk load.
func smallPut(client *clientv3.Client) func() {
	return func() {
		if _, err := client.Put(context.Background(), "small", "value"); !errors.Is(err, rpctypes.ErrTimeout) {
			check(err)
		}
	}
}

func medianMillis(request func()) float64 {
	end := time.Now().Add(phase)
	return quantile(latenciesMillis(func() bool { return time.Now().Before(end) }, request), 0.5)
}

func (p placement) measure(s server) string {
	c := s.start(p.members)
	defer c.stop()
	bulk, small := c.connect(c.endpoints[p.bulk]), c.connect(c.endpoints[p.small])
	quiet := medianMillis(smallPut(small))
	lease := must(small.Grant(context.Background(), 600)).ID

	ctx, cancel := context.WithCancel(context.Background())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer cancel()
	var writtenBytes atomic.Int64
	value := strings.Repeat("v", bulkValueBytes)
	for i := range bulkWriters {
		writers.Go(func() {
			for ctx.Err() == nil {
				if _, err := bulk.Put(ctx, fmt.Sprint("bulk/", i), value); err == nil {
					writtenBytes.Add(bulkValueBytes)
				}
			}
		})
	}
	megabytesPerSecond := func(work func()) float64 {
		before, started := writtenBytes.Load(), time.Now()
		work()
		return float64(writtenBytes.Load()-before) / 1e6 / time.Since(started).Seconds()
	}
	time.Sleep(time.Second)
	alone := megabytesPerSecond(func() { time.Sleep(phase) })
	var loaded float64
	shared := megabytesPerSecond(func() { loaded = medianMillis(smallPut(small)) })
	keepalive := medianMillis(func() { must(small.KeepAliveOnce(ctx, lease)) })
	return fmt.Sprintf("%s, %s | %.2f | %.1f | %.1f | %.1f | %.0f | %.0f", p.name, s.name, quiet, loaded, loaded/quiet, keepalive, alone, shared)
}

func compareFairness(servers []server, filter *regexp.Regexp) {
	var rows []string
	for _, p := range placements {
		for _, s := range servers {
			if filter.MatchString(p.name) {
				rows = append(rows, strings.TrimPrefix(p.measure(s), "fairness, "))
				progress("%s", rows[len(rows)-1])
			}
		}
	}
	printTable([]string{"Clients", "Quiet put, ms", "Loaded put, ms", "Ratio", "Loaded keepalive, ms", "Bulk alone, MB/s", "Bulk shared, MB/s"}, rows)
}
