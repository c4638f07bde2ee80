// bench compares the CPU time, fairness and fault tolerance of detcd with etcd's, and checks that detcd's costs grow no faster than
// the work. It prints Markdown tables. docs/performance.md describes the method.
package main

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

var (
	detcdPath = flag.String("detcd", "", "release build of detcd (required)")
	etcdPath  = flag.String("etcd", "", "program built from ../peer, or from ../etcd with -tls; without it, there are no ratios")
	loadPath  = flag.String("benchmark", "benchmark", "etcd's load generator, go.etcd.io/etcd/v3/tools/benchmark")
	dataDir   = flag.String("dir", ".", "parent of the temporary data directories; must be on a disk")
	rounds    = flag.Int("rounds", 3, "interleaved rounds of the ordinary day, and of the fault and write workloads; the tables have their medians")
	cpuRounds = flag.Int("cpu-rounds", 9, "short rounds of the CPU workloads; six or more give 95% confidence intervals")
	floorPath = flag.String("floor", "", "release build of the example echo, for the CPU workloads")
	only      = flag.String("only", "", "regular expression that selects workloads by name")
	chartPath = flag.String("chart", "", "file for an SVG chart of the CPU ratios, or of -soak")
	firstPort = flag.Int("port", 23790, "first of 40 free loopback ports")
	usesTLS   = flag.Bool("tls", false, "mutual TLS for clients and peers, in the ordinary day and the CPU and large workloads")

	ordinaryTime = flag.Duration("ordinary-time", 20*time.Second, "length of each round of the ordinary day; detcd scrubs once in 20 s")

	soakTime  = flag.Duration("soak", 0, "instead of the other workloads, run kube-apiserver from PATH for this long, with faults; needs 20 ports")
	soakNodes = flag.Int("nodes", 400, "nodes of -soak")

	baselinePath    = flag.String("baseline", "", "another build of detcd, for the ordinary day and the CPU and large workloads")
	largeKeys       = flag.Int("keys", 10_000_000, "keys of the large workload")
	largeMegabytes  = flag.Int("megabytes", 5000, "objects of the large workload, in MB; the disk needs four times as much")
	throttlePercent = flag.Int("throttle", 0, "repeat the large write workloads with this percentage of a core for the main loop; needs root, and four cores or DETCD_CORES")
)

func main() {
	flag.Parse()
	filter, err := regexp.Compile(*only)
	if *detcdPath == "" || flag.NArg() != 0 || *rounds < 1 || *cpuRounds < 1 || err != nil {
		fmt.Fprintln(os.Stderr, "bench: -detcd is required, -rounds and -cpu-rounds must be positive, and -only must be a regular expression")
		flag.Usage()
		os.Exit(2)
	}
	servers := []server{{name: "detcd", path: *detcdPath}}
	if *etcdPath != "" {
		servers = append(servers, server{name: "etcd", path: *etcdPath})
	}
	if *soakTime > 0 {
		compareSoak(servers)
		return
	}
	withBaseline := slices.Clone(servers)
	if *baselinePath != "" {
		withBaseline = append(withBaseline, server{name: "baseline", path: *baselinePath})
	}
	compareOrdinaryDay(withBaseline, filter)
	compareCPU(withBaseline, filter)
	compareLarge(withBaseline, filter)
	if *usesTLS {
		return
	}
	compareFairness(servers, filter)
	compareFaults(servers, filter)
	compareLogins(servers, filter)
	measureWitness(servers[0], filter)
	measureScaling(servers[0], filter)
	measureOnCall(servers[0], filter)
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func progress(format string, arguments ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", arguments...)
}

func quantile(samples []float64, fraction float64) float64 {
	return slices.Sorted(slices.Values(samples))[int(fraction*float64(len(samples)-1)+0.5)]
}

// printTable prints nothing if there are no rows.
func printTable(header []string, rows []string) {
	if len(rows) > 0 {
		fmt.Printf("| %s |\n| ---%s |\n", strings.Join(header, " | "), strings.Repeat(" | ---:", len(header)-1))
		fmt.Printf("| %s |\n\n", strings.Join(rows, " |\n| "))
	}
}
