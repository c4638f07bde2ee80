package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const serialWriters = 256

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

// writeCost has CPU times per write, in microseconds.
type writeCost struct {
	// mainLoopThread is empty unless the main loop has its own thread.
	mainLoopThread                      string
	busiest, mainLoop, total, perSecond float64
}

// measureWrites updates the objects from first on, each with its own writer.
func measureWrites(c *cluster, first, valueBytes int) (cost writeCost) {
	each, value := 1_000_000/(4000+valueBytes), strings.Repeat("v", valueBytes)
	var clients []*clientv3.Client
	for _, endpoint := range c.endpoints {
		clients = append(clients, c.connect(endpoint))
	}
	await, started := watchObjects(c, c.endpoints...), time.Now()
	var leader threadTimes
	cost.total = c.cpuMicrosPer(serialWriters*each, func() {
		leader = c.threadMicros(memberAt(c.endpoints[0]), func() {
			parallel(serialWriters, serialWriters, func(n int) {
				var revision int64
				for range each {
					revision = compareAndSwap(clients[n%len(clients)], objectKey(first+n), value, revision)
				}
			})
			await(serialWriters * each)
		})
	})
	writes := float64(serialWriters * each)
	for name, micros := range leader.byThread {
		if micros > leader.total/20 {
			progress("  thread %s: %.1f µs", name, micros/writes)
		}
		if path.Dir(name) == "main-loop" {
			cost.mainLoopThread, cost.mainLoop = path.Base(name), micros/writes
		}
	}
	cost.busiest, cost.perSecond = leader.busiest/writes, writes/time.Since(started).Seconds()
	return cost
}

// serialTime measures the leader's busiest thread, which bounds the throughput on any number of cores.
func serialTime(c *cluster, valueBytes int) []figure {
	cost := measureWrites(c, 0, valueBytes)
	figures := []figure{
		{"CPU time per write in the leader's busiest thread, µs", cost.busiest},
		{"CPU time per write on all members, µs", cost.total},
		{"thousands of writes per second", cost.perSecond / 1000},
	}
	if *throttlePercent == 0 || cost.mainLoopThread == "" {
		return figures
	}
	// SCHED_DEADLINE caps one thread. Its period is short, so that the leader still sends its heartbeats.
	const periodNanos = 10_000_000
	throttle := exec.Command("chrt", "--deadline", "--reset-on-fork", fmt.Sprint("--sched-period=", periodNanos),
		fmt.Sprint("--sched-runtime=", *throttlePercent*periodNanos/100), "--pid", "0", cost.mainLoopThread)
	throttle.Stderr = os.Stderr
	check(throttle.Run())
	throttled := measureWrites(c, serialWriters, valueBytes)
	return append(figures,
		figure{"the same with the main loop throttled: projected", float64(*throttlePercent) * 10 / cost.mainLoop},
		figure{"the same with the main loop throttled: measured", throttled.perSecond / 1000})
}
