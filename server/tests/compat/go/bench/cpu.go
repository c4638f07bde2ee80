package main

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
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
	{"put, 1 member", 1, 15_000, "put" + keySpace + manyClients},
	{"put, 3 members", 3, 10_000, "put" + keySpace + manyClients},
	{"txn, 1 member", 1, 15_000, "txn-put" + keySpace + manyClients},
	{"txn, 3 members", 3, 10_000, "txn-put" + keySpace + manyClients},
	{"linearizable get, 1 member", 1, 15_000, "range key" + manyClients},
	{"linearizable get, 3 members", 3, 10_000, "range key" + manyClients},
	{"keepalive, 1 member", 1, 10_000, "lease-keepalive --clients=64 --conns=8 --total=%d"},
	{"watch event, 1 member", 1, 250 * watchers,
		"watch-latency --clients=20 --conns=20 --streams=20 --watchers-per-stream=10 --val-size=256 --put-rate=250 --put-total=%d"},
	{"put, one client, 3 members", 3, 500, "put" + keySpace + " --total=%d"},
	{"linearizable get, one client, 3 members", 3, 2000, "range key --total=%d"},
}

// hasFloor reports whether server/examples/echo.rs serves the workload.
func (w cpuWorkload) hasFloor() bool {
	command, _, _ := strings.Cut(w.arguments, " ")
	return !*usesTLS && slices.Contains([]string{"put", "range", "lease-keepalive"}, command)
}

// cpuSamples has one server's results per operation, for each round.
type cpuSamples struct {
	micros, switches, p50Ms, p99Ms []float64
	// systemCalls is from a round of its own, because counting them takes CPU time.
	systemCalls string
}

func (w cpuWorkload) command(c *cluster) *exec.Cmd {
	total := w.operations
	if strings.HasPrefix(w.arguments, "watch") {
		total /= watchers
	}
	arguments := append(strings.Fields(fmt.Sprintf(w.arguments, total)), "--precise", "--endpoints="+strings.Join(c.endpoints, ","))
	return exec.Command(*loadPath, append(arguments, c.loadFlags...)...)
}

// countSystemCalls returns "-" unless perf is installed and may trace the members.
func (w cpuWorkload) countSystemCalls(c *cluster) string {
	var pids []string
	for _, member := range c.members {
		pids = append(pids, strconv.Itoa(member.Pid))
	}
	arguments := []string{"stat", "-x,", "-e", "raw_syscalls:sys_enter", "-p", strings.Join(pids, ","), "--"}
	output, err := exec.Command("perf", append(arguments, w.command(c).Args...)...).CombinedOutput()
	count := regexp.MustCompile(`(\d+),,raw_syscalls`).FindSubmatch(output)
	if err != nil || count == nil {
		return "-"
	}
	return fmt.Sprintf("%.2f", must(strconv.ParseFloat(string(count[1]), 64))/float64(w.operations))
}

// latencyMs reads the generator's last report, which is a watcher's if there are watchers.
func latencyMs(output []byte, percentile int) float64 {
	matches := regexp.MustCompile(fmt.Sprintf(` %d%% in (\S+) secs`, percentile)).FindAllSubmatch(output, -1)
	return 1000 * must(strconv.ParseFloat(string(matches[len(matches)-1][1]), 64))
}

func (w cpuWorkload) run(name string, c *cluster, samples *cpuSamples) {
	var output []byte
	switchesBefore := c.contextSwitches()
	micros := c.cpuMicrosPer(w.operations, func() {
		var err error
		output, err = w.command(c).CombinedOutput()
		if err != nil || strings.Contains(string(output), "Error distribution") {
			panic(fmt.Sprintf("%s failed with %s: %v\n%s", w.name, name, err, output))
		}
	})
	samples.micros = append(samples.micros, micros)
	samples.switches = append(samples.switches, (c.contextSwitches()-switchesBefore)/float64(w.operations))
	samples.p50Ms, samples.p99Ms = append(samples.p50Ms, latencyMs(output, 50)), append(samples.p99Ms, latencyMs(output, 99))
	rate := regexp.MustCompile(`Requests/sec:\s*(\d+)`).FindSubmatch(output)[1]
	progress("%s, %s: %.1f µs, %s requests/s", w.name, name, micros, rate)
}

// measure keeps all servers running and loads them in turn, so that the runs of one round meet the same host.
func (w cpuWorkload) measure(servers []server) []cpuSamples {
	clusters, samples := make([]*cluster, len(servers)), make([]cpuSamples, len(servers))
	for i, s := range servers {
		s.portOffset = 10 * i
		if s.name != "floor" {
			clusters[i] = s.start(w.members)
		} else if w.hasFloor() {
			clusters[i] = s.startFloor(w.members)
		} else {
			continue
		}
		defer clusters[i].stop()
		must(clusters[i].connect(clusters[i].endpoints[0]).Put(context.Background(), "key", strings.Repeat("v", 256)))
		w.run(s.name+" (warm-up)", clusters[i], &cpuSamples{})
		samples[i].systemCalls = w.countSystemCalls(clusters[i])
	}
	for round := range *cpuRounds {
		for n := range servers {
			if i := (n + round) % len(servers); clusters[i] != nil {
				w.run(servers[i].name, clusters[i], &samples[i])
			}
		}
	}
	return samples
}

// latencyRow has detcd's median over the rounds, and its ratio to each other server.
func latencyRow(name string, samples []cpuSamples, pick func(cpuSamples) []float64) string {
	row := fmt.Sprintf("%s | %.2f", name, quantile(pick(samples[0]), 0.5))
	for _, theirs := range samples[1:] {
		if theirs.micros == nil {
			row += " | -"
		} else {
			row += " | " + pairedRatio(pick(samples[0]), pick(theirs)).String()
		}
	}
	return row
}

func compareCPU(servers []server, filter *regexp.Regexp) {
	if *floorPath != "" {
		servers = append(slices.Clone(servers), server{name: "floor", path: *floorPath})
	}
	var rows, countRows, latencyRows []string
	var bars []bar
	for _, w := range cpuWorkloads {
		if !filter.MatchString(w.name) {
			continue
		}
		samples := w.measure(servers)
		row, countRow := fmt.Sprintf("%s | %.1f", w.name, quantile(samples[0].micros, 0.5)), w.name
		for i, theirs := range samples {
			if theirs.micros == nil {
				row, countRow = row+" | -", countRow+" | -"
				continue
			}
			countRow += fmt.Sprintf(" | %.2f / %s", quantile(theirs.switches, 0.5), theirs.systemCalls)
			if i > 0 {
				r := pairedRatio(samples[0].micros, theirs.micros)
				row += " | " + r.String()
				if servers[i].name == "etcd" {
					bars = append(bars, bar{w.name, r.median})
				}
			}
		}
		rows, countRows = append(rows, row), append(countRows, countRow)
		latencyRows = append(latencyRows, latencyRow(w.name+", p50", samples, func(s cpuSamples) []float64 { return s.p50Ms }),
			latencyRow(w.name+", p99", samples, func(s cpuSamples) []float64 { return s.p99Ms }))
	}
	header, countHeader := []string{"CPU time per operation", "detcd, µs"}, []string{"Context switches / system calls per operation", "detcd"}
	for _, s := range servers[1:] {
		header, countHeader = append(header, "Ratio to "+s.name), append(countHeader, s.name)
	}
	printTable(header, rows)
	printTable(countHeader, countRows)
	printTable(append([]string{"Latency", "detcd, ms"}, header[2:]...), latencyRows)
	if *chartPath != "" && len(bars) > 0 {
		writeChart(*chartPath, bars)
	}
}
