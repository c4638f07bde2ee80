package main

import (
	"fmt"
	"regexp"
	"sync"
	"sync/atomic"
)

// figure is a cost per unit of work, or a latency. Neither should grow with the size.
type figure struct {
	name  string
	value float64
}

var scalingWorkloads = []struct {
	name string
	size int
	run  func(c *cluster, size int) []figure
}{
	{"Kubernetes objects", 50_000, kubernetes},
	{"watchers of different keys", 100_000, func(c *cluster, size int) []figure { return manyWatchers(c, size, size) }},
	{"watchers of one key", 100_000, func(c *cluster, size int) []figure { return manyWatchers(c, size, 1) }},
	{"leases", 500_000, expiringLeases},
	{"compacted keys", 2_000_000, hashAndCompact},
}

func measureScaling(s server, filter *regexp.Regexp) {
	var rows []string
	for _, w := range scalingWorkloads {
		if !filter.MatchString("scaling, " + w.name) {
			continue
		}
		run := func(size int) []figure {
			progress("%d %s", size, w.name)
			c := s.start(1)
			defer c.stop()
			return w.run(c, size)
		}
		tenth, full := run(w.size/10), run(w.size)
		rows = append(rows, fmt.Sprintf("**%d %s** | |", w.size, w.name))
		for i, f := range full {
			rows = append(rows, fmt.Sprintf("%s | %.1f | %.1f", f.name, tenth[i].value, f.value))
		}
	}
	printTable([]string{"detcd, 1 member", "A tenth", "Full size"}, rows)
}

// parallel calls work for each number below count, from several goroutines.
func parallel(goroutines, count int, work func(n int)) {
	var next atomic.Int64
	var all sync.WaitGroup
	for range goroutines {
		all.Go(func() {
			for n := int(next.Add(1)) - 1; n < count; n = int(next.Add(1)) - 1 {
				work(n)
			}
		})
	}
	all.Wait()
}

func expect(what string, found, wanted int) {
	if found != wanted {
		panic(fmt.Sprintf("%s: found %d, expected %d", what, found, wanted))
	}
}
