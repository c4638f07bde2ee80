package main

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// compareAndSwap updates a key that has this revision, as kube-apiserver does, and returns its new revision.
func compareAndSwap(client *clientv3.Client, key, value string, revision int64) int64 {
	response := must(client.Txn(context.Background()).If(clientv3.Compare(clientv3.ModRevision(key), "=", revision)).
		Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit())
	if !response.Succeeded {
		panic("the compare-and-swap of " + key + " failed")
	}
	return response.Header.Revision
}

// watchObjects opens a prefix watch with previous values on each endpoint. The result waits until each has that many events.
func watchObjects(c *cluster, endpoints ...string) (await func(events int)) {
	var seen atomic.Int64
	var watchers sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	for _, endpoint := range endpoints {
		responses := c.connect(endpoint).Watch(ctx, "/registry/", clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
		<-responses
		watchers.Go(func() {
			for response := range responses {
				if ctx.Err() == nil {
					check(response.Err())
				}
				seen.Add(int64(len(response.Events)))
			}
		})
	}
	return func(events int) {
		for int(seen.Load()) < events*len(endpoints) {
			time.Sleep(10 * time.Millisecond)
		}
		cancel()
		watchers.Wait()
	}
}

// serialTime measures the leader's busiest thread, which bounds the throughput on any number of cores.
func serialTime(c *cluster, valueBytes int) []figure {
	const writers = 256
	each, value := 1_000_000/(4000+valueBytes), strings.Repeat("v", valueBytes)
	var clients []*clientv3.Client
	for _, endpoint := range c.endpoints {
		clients = append(clients, c.connect(endpoint))
	}
	await, started := watchObjects(c, c.endpoints...), time.Now()
	var leader threadTimes
	total := c.cpuMicrosPer(writers*each, func() {
		leader = c.threadMicros(memberAt(c.endpoints[0]), func() {
			parallel(writers, writers, func(n int) {
				var revision int64
				for range each {
					revision = compareAndSwap(clients[n%len(clients)], objectKey(n), value, revision)
				}
			})
			await(writers * each)
		})
	})
	writes := float64(writers * each)
	for name, micros := range leader.byThread {
		if micros > leader.total/20 {
			progress("  thread %s: %.1f µs", name, micros/writes)
		}
	}
	return []figure{
		{"CPU time per write in the leader's busiest thread, µs", leader.busiest / writes},
		{"CPU time per write on all members, µs", total},
		{"thousands of writes per second", writes / time.Since(started).Seconds() / 1000},
	}
}
