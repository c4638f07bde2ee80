package main

import (
	"context"
	"fmt"
	"math"
	"regexp"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// largeWorkload measures what limits the size and the throughput of one cluster.
type largeWorkload struct {
	name    string
	members int
	rounds  int
	run     func(c *cluster) []figure
}

func largeWorkloads() (workloads []largeWorkload) {
	add := func(name string, size, members, rounds int, run func(*cluster, int) []figure) {
		workloads = append(workloads, largeWorkload{fmt.Sprintf(name, size), members, rounds, func(c *cluster) []figure { return run(c, size) }})
	}
	for _, divisor := range []int{10, 1} {
		add("%d keys", *largeKeys/divisor, 1, 1, compactManyKeys)
		add("%d MB of objects", *largeMegabytes/divisor, 3, 1, replaceMember)
	}
	add("%d leases", 100_000, 1, 1, checkpointWithLeases)
	add("writes of %d bytes", 512, 3, *rounds, serialTime)
	add("writes of %d bytes", 8<<10, 3, *rounds, serialTime)
	return workloads
}

func compareLarge(servers []server, filter *regexp.Regexp) {
	for _, w := range largeWorkloads() {
		if !filter.MatchString("large, " + w.name) {
			continue
		}
		header, rows := []string{w.name}, []string{}
		results := map[server][][]figure{}
		for round := range w.rounds {
			// The order rotates, so that no server always runs first.
			for n := range servers {
				s := servers[(n+round)%len(servers)]
				progress("%s, %s", w.name, s.name)
				results[s] = append(results[s], w.measure(s))
			}
		}
		for _, s := range servers {
			header = append(header, s.name)
			for i, f := range medianFigures(results[s]) {
				if i == len(rows) {
					rows = append(rows, f.name)
				}
				rows[i] += strings.Replace(fmt.Sprintf(" | %.2f", f.value), "NaN", "-", 1)
			}
		}
		if w.rounds > 1 {
			for _, s := range servers[1:] {
				header = append(header, "Ratio to "+s.name)
				for i := range min(len(results[servers[0]][0]), len(results[s][0])) {
					rows[i] += " | " + pairedRatio(figureValues(results[servers[0]], i), figureValues(results[s], i)).String()
				}
			}
		}
		printTable(header, rows)
	}
}

func figureValues(rounds [][]figure, index int) (values []float64) {
	for _, round := range rounds {
		values = append(values, round[index].value)
	}
	return values
}

func medianFigures(rounds [][]figure) (medians []figure) {
	for i, first := range rounds[0] {
		medians = append(medians, figure{first.name, quantile(figureValues(rounds, i), 0.5)})
	}
	return medians
}

func (w largeWorkload) measure(s server) []figure {
	c := s.start(w.members)
	defer c.stop()
	return w.run(c)
}

// objectKey returns distinct keys of 40 bytes, in random order.
func objectKey(n int) string {
	return fmt.Sprintf("/registry/pods/team-%03d/%016x", n%997, uint64(n)*0x9e3779b97f4a7c15)
}

// fill puts count objects from first on, in transactions.
func fill(client *clientv3.Client, first, count int, value string) {
	batch := min(100, 500_000/len(value))
	parallel(8, (count+batch-1)/batch, func(b int) {
		var puts []clientv3.Op
		for n := b * batch; n < min(count, (b+1)*batch); n++ {
			puts = append(puts, clientv3.OpPut(objectKey(first+n), value))
		}
		must(client.Txn(context.Background()).Then(puts...).Commit())
	})
}

// compactAll overwrites one key and compacts everything before that.
func compactAll(client *clientv3.Client) {
	ctx := context.Background()
	must(client.Compact(ctx, must(client.Put(ctx, "revision", "")).Header.Revision))
}

// compactManyKeys measures a compaction that frees one version among many keys. The scenario `compacted` of
// server/benches/storage measures the memory and the restart of such a member.
func compactManyKeys(c *cluster, keys int) []figure {
	const compactions = 5
	client := c.connect(c.endpoints[0])
	for tenth := range 10 {
		fill(client, tenth*(keys/10), keys/10, strings.Repeat("v", 64))
		compactAll(client)
	}
	expect("keys", c.awaitKeys(c.endpoints[0]), keys/10*10)
	c.awaitIdle()
	compacting := c.threadMicros(0, func() {
		for range compactions {
			compactAll(client)
			c.awaitIdle()
		}
	})
	return []figure{{"CPU time of a put, its compaction and an idle second, ms", compacting.total / compactions / 1000}}
}

// hashAndCompact measures the work that visits every key in the order of revisions.
func hashAndCompact(c *cluster, keys int) []figure {
	client, value := c.connect(c.endpoints[0]), strings.Repeat("v", 64)
	fill(client, 0, keys, value)
	compactAll(client)
	// A compaction's own revision has a cached hash.
	must(client.Put(context.Background(), "revision", ""))
	c.awaitIdle()
	var hashing []float64
	for range 5 {
		hashing = append(hashing, c.cpuMicrosPer(keys, func() { must(client.HashKV(context.Background(), c.endpoints[0], 0)) }))
	}
	fill(client, 0, keys/100*9, value)
	c.awaitIdle()
	compacting := c.cpuMicrosPer(keys, func() {
		compactAll(client)
		c.awaitIdle()
	})
	return []figure{
		{"CPU time of HashKV per key, ns", 1000 * quantile(hashing, 0.5)},
		{"the same for a compaction after 9% have changed, ns", 1000 * compacting}}
}

// checkpointWithLeases reports what a checkpoint writes besides the keys and values that have changed.
func checkpointWithLeases(c *cluster, leases int) []figure {
	client := c.connect(c.endpoints[0])
	parallel(256, leases, func(int) { must(client.Grant(context.Background(), 3600)) })
	fill(client, 0, 1000, strings.Repeat("v", 100_000))
	c.awaitIdle()
	written := math.NaN()
	if run := c.newestFileBytes("values/*.idx"); run > 0 {
		written = (run + c.newestFileBytes("snap/*.snap")) / 1000
	}
	return []figure{{"manifest and index run of a checkpoint, kB", written}}
}
