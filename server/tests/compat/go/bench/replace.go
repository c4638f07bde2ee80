package main

import (
	"context"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// replaceMember stores objects of 15 KB, and replaces a follower under 200 updates per second, three watchers and compactions.
func replaceMember(c *cluster, megabytes int) []figure {
	const objectBytes, writers, interval = 15_000, 8, 40 * time.Millisecond
	objects, value := megabytes*1_000_000/objectBytes, strings.Repeat("v", objectBytes)
	ctx, client, replaced := context.Background(), c.connect(c.endpoints[0]), memberAt(c.endpoints[2])
	fill(client, 0, objects, value)
	compactAll(client)
	// A removal is refused until the members have been connected for 5 s.
	time.Sleep(5 * time.Second)
	c.awaitIdle()
	id := must(client.Status(ctx, c.endpoints[2])).Header.MemberId
	c.members[replaced].Kill()
	must(client.MemberRemove(ctx, id))
	config := c.configs[replaced]
	check(os.RemoveAll(config.DataDir))

	var isDone atomic.Bool
	var load sync.WaitGroup
	await, latencies := watchObjects(c, c.endpoints[0], c.endpoints[1], c.endpoints[1]), make([][]float64, writers)
	copyTime := timeCopy(c.configs[memberAt(c.endpoints[0])].DataDir, config.DataDir)
	for writer := range writers {
		load.Go(func() {
			ticks := time.Tick(interval)
			for n := writer; !isDone.Load(); n += writers {
				<-ticks
				key, started := objectKey(n%(objects/writers*writers)), time.Now()
				revision := compareAndSwap(client, key, value, must(client.Get(ctx, key)).Kvs[0].ModRevision)
				latencies[writer] = append(latencies[writer], time.Since(started).Seconds()*1000)
				if n > 0 && n%2000 == 0 {
					must(client.Compact(ctx, revision-1000))
				}
			}
		})
	}
	must(client.MemberAddAsLearner(ctx, []string{config.PeerURL}))
	config.Flags = append(slices.Clone(config.Flags), "--initial-cluster-state=existing")
	started, peakBytes := time.Now(), 0.0
	c.members[replaced] = must(config.Start())
	load.Go(func() {
		for ; !isDone.Load(); time.Sleep(20 * time.Millisecond) {
			peakBytes = max(peakBytes, c.anonymousBytes())
		}
	})
	expect("objects", c.awaitKeys(c.endpoints[2]), objects)
	joinTime := time.Since(started)
	isDone.Store(true)
	load.Wait()
	all := slices.Concat(latencies...)
	await(len(all))
	return []figure{
		{"join, s", joinTime.Seconds()},
		{"cp and sync of the leader's directory, without load, s", copyTime.Seconds()},
		{"get and update during the join, p99, ms", quantile(all, 0.99)},
		{"peak memory of the three members together, MB", peakBytes / 1e6},
	}
}

func timeCopy(from, to string) time.Duration {
	check(exec.Command("sync", "-f", from).Run())
	started := time.Now()
	check(exec.Command("cp", "-r", "--reflink=never", from, to).Run())
	check(exec.Command("sync", "-f", to).Run())
	elapsed := time.Since(started)
	check(os.RemoveAll(to))
	check(exec.Command("sync", "-f", from).Run())
	return elapsed
}
