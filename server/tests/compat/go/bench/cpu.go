package main

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

// cpuWorkload is one run of etcd's load generator.
type cpuWorkload struct {
	name       string
	members    int
	operations int
	// arguments has a verb for the number of operations, or of puts if there are watchers.
	arguments string
}

const (
	manyClients = " --clients=512 --conns=64 --total=%d"
	keySpace    = " --key-size=32 --val-size=256 --key-space-size=100000"
	watchers    = 200
)

var cpuWorkloads = []cpuWorkload{
	{"put, 1 member", 1, 50_000, "put" + keySpace + manyClients},
	{"put, 3 members", 3, 30_000, "put" + keySpace + manyClients},
	{"txn, 1 member", 1, 50_000, "txn-put" + keySpace + manyClients},
	{"txn, 3 members", 3, 30_000, "txn-put" + keySpace + manyClients},
	{"linearizable get, 1 member", 1, 50_000, "range key" + manyClients},
	{"linearizable get, 3 members", 3, 40_000, "range key" + manyClients},
	{"keepalive, 1 member", 1, 30_000, "lease-keepalive --clients=64 --conns=8 --total=%d"},
	{"watch event, 1 member", 1, 1000 * watchers,
		"watch-latency --clients=20 --conns=20 --streams=20 --watchers-per-stream=10 --val-size=256 --put-rate=250 --put-total=%d"},
	{"put, one client, 3 members", 3, 3000, "put" + keySpace + " --total=%d"},
	{"linearizable get, one client, 3 members", 3, 6000, "range key --total=%d"},
}

func (w cpuWorkload) microsPerOperation(s server) float64 {
	c := s.start(w.members)
	defer c.stop()
	must(c.connect(c.endpoints[0]).Put(context.Background(), "key", strings.Repeat("v", 256)))
	total := w.operations
	if strings.HasPrefix(w.arguments, "watch") {
		total /= watchers
	}
	arguments := append(strings.Fields(fmt.Sprintf(w.arguments, total)), "--endpoints="+strings.Join(c.endpoints, ","))
	var output []byte
	micros := c.cpuMicrosPer(w.operations, func() {
		var err error
		output, err = exec.Command(*loadPath, append(arguments, c.loadFlags...)...).CombinedOutput()
		if err != nil || strings.Contains(string(output), "Error distribution") {
			panic(fmt.Sprintf("%s failed with %s: %v\n%s", w.name, s.name, err, output))
		}
	})
	rate := regexp.MustCompile(`Requests/sec:\s*(\d+)`).FindSubmatch(output)[1]
	progress("%s, %s: %.1f µs, %s requests/s", w.name, s.name, micros, rate)
	return micros
}

func compareCPU(servers []server, filter *regexp.Regexp) {
	workloads := slices.DeleteFunc(slices.Clone(cpuWorkloads), func(w cpuWorkload) bool { return !filter.MatchString(w.name) })
	var rows []string
	var bars []bar
	for _, w := range workloads {
		samples := map[string][]float64{}
		for range *rounds {
			for _, s := range servers {
				samples[s.name] = append(samples[s.name], w.microsPerOperation(s))
			}
		}
		ours, comparison := quantile(samples["detcd"], 0.5), "- | -"
		if len(samples["etcd"]) > 0 {
			theirs := quantile(samples["etcd"], 0.5)
			comparison = fmt.Sprintf("%.1f | %.2f", theirs, ours/theirs)
			bars = append(bars, bar{w.name, ours / theirs})
		}
		if baseline := samples["baseline"]; len(baseline) > 0 {
			comparison += fmt.Sprintf(" | %.1f", quantile(baseline, 0.5))
		}
		rows = append(rows, fmt.Sprintf("%s | %.1f | %s", w.name, ours, comparison))
	}
	header := []string{"CPU time per operation", "detcd, µs", "etcd, µs", "Ratio"}
	if *baselinePath != "" {
		header = append(header, "baseline, µs")
	}
	printTable(header, rows)
	if *chartPath != "" && len(bars) > 0 {
		writeChart(*chartPath, bars)
	}
}
