package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
)

const (
	soakWindows = 60
	faultPeriod = 3 * time.Minute
	outageTime  = 15 * time.Second
	// A store's API server follows the ports of its members and their proxies.
	apiServerPort, soakPorts = 9, 10
)

var soakFaults = []fault{
	{name: "leader is killed", signal: syscall.SIGKILL},
	{name: "follower is restarted", onFollower: true, signal: syscall.SIGTERM},
	{name: "leader is frozen", signal: syscall.SIGSTOP},
	{name: "follower is killed", onFollower: true, signal: syscall.SIGKILL},
	{name: "leader is restarted", signal: syscall.SIGTERM},
}

// A soak is one store of three members under an API server and its fleet.
type soak struct {
	*cluster
	fleet   *fleet
	windows []window

	// mutex guards cluster.members and the counters.
	mutex sync.Mutex
	// counters has the last reading of every process, including those that have ended.
	counters map[int]usage
}

type usage struct{ cpuSeconds, writtenMB, memoryMB float64 }

// A window has the calls and the usage of a sixtieth of the run. Its memory is the mean.
type window struct {
	callLog
	usage
}

// compareSoak runs the stores side by side, so that both meet the same noise and the same faults.
func compareSoak(servers []server) {
	var soaks []*soak
	for i, s := range servers {
		progress("soak: %s: creating %d nodes", s.name, *soakNodes)
		s.portOffset = i * soakPorts
		// As kubeadm sets it.
		c := s.launch(3, peerPorts, "--watch-progress-notify-interval=5s")
		defer c.stop()
		c.awaitEndpoints(3)
		c.disconnect()
		f := &fleet{name: s.name, api: startAPIServer(c, *firstPort+s.portOffset+apiServerPort), nodes: *soakNodes, pods: map[string]bool{}}
		defer f.api.Kill()
		f.populate()
		soaks = append(soaks, &soak{cluster: c, fleet: f, counters: map[int]usage{}})
	}
	ctx, cancel := context.WithTimeout(context.Background(), *soakTime)
	defer cancel()
	var workers sync.WaitGroup
	for _, s := range soaks {
		s.fleet.takeCalls()
		workers.Go(func() { s.fleet.run(ctx) })
		workers.Go(func() { s.injectFaults(ctx) })
		workers.Go(s.record)
	}
	workers.Wait()
	for _, s := range soaks {
		s.fleet.requirePods()
	}
	printSoakTable(soaks)
	if *chartPath != "" {
		writeSoakChart(*chartPath, soaks)
	}
}

// faultTimes leaves each fault time to heal before the run ends.
func faultTimes() (times []time.Duration) {
	for at := faultPeriod / 2; at+2*outageTime < *soakTime; at += faultPeriod {
		times = append(times, at)
	}
	return times
}

func (s *soak) injectFaults(ctx context.Context) {
	began := time.Now()
	for i, at := range faultTimes() {
		sleep(ctx, time.Until(began.Add(at)))
		f := soakFaults[i%len(soakFaults)]
		// This also requires that every member has recovered from the last fault.
		s.endpoints = nil
		s.awaitEndpoints(3)
		s.disconnect()
		victim := memberAt(s.endpoints[0]) - s.portOffset
		if f.onFollower {
			victim = (victim + 1) % 3
		}
		progress("soak: %s: %s", s.fleet.name, f.name)
		s.read()
		check(s.members[victim].Signal(f.signal))
		time.Sleep(outageTime)
		if f.signal == syscall.SIGSTOP {
			check(s.members[victim].Signal(syscall.SIGCONT))
			continue
		}
		s.members[victim].Kill()
		s.mutex.Lock()
		s.members[victim] = must(s.configs[victim].Start())
		s.mutex.Unlock()
	}
}

// read returns the totals since the start, and the current anonymous memory.
func (s *soak) read() (total usage) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for _, member := range s.members {
		process, err := procfs.NewProc(member.Pid)
		if err != nil {
			continue
		}
		stat, statErr := process.Stat()
		io, ioErr := process.IO()
		status, statusErr := process.NewStatus()
		if statErr == nil && ioErr == nil && statusErr == nil {
			s.counters[member.Pid] = usage{cpuSeconds: stat.CPUTime(), writtenMB: float64(io.WriteBytes) / 1e6}
			total.memoryMB += float64(status.RssAnon) / 1e6
		}
	}
	for _, counters := range s.counters {
		total.cpuSeconds += counters.cpuSeconds
		total.writtenMB += counters.writtenMB
	}
	return total
}

func (s *soak) record() {
	const samples = 20
	began, last := time.Now(), s.read()
	for i := range soakWindows {
		var w window
		var now usage
		for sample := range samples {
			time.Sleep(time.Until(began.Add(*soakTime / (soakWindows * samples) * time.Duration(i*samples+sample+1))))
			now = s.read()
			w.memoryMB += now.memoryMB / samples
		}
		w.callLog, w.cpuSeconds, w.writtenMB = s.fleet.takeCalls(), now.cpuSeconds-last.cpuSeconds, now.writtenMB-last.writtenMB
		s.windows, last = append(s.windows, w), now
		progress("soak: %s: %d of %d: %d calls, p99 %.0f ms, %.2f s of CPU, %.0f MB", s.fleet.name, i+1, soakWindows,
			len(w.latenciesMs), w.p99Ms(), w.cpuSeconds, w.memoryMB)
	}
}

func (c callLog) p99Ms() float64 {
	if len(c.latenciesMs) == 0 {
		return 0
	}
	return quantile(c.latenciesMs, 0.99)
}

func merge(windows []window) (all window) {
	for _, w := range windows {
		all.latenciesMs = append(all.latenciesMs, w.latenciesMs...)
		all.failed += w.failed
		all.cpuSeconds += w.cpuSeconds
		all.writtenMB += w.writtenMB
		all.memoryMB += w.memoryMB / float64(len(windows))
	}
	return all
}

func printSoakTable(soaks []*soak) {
	var rows []string
	for _, s := range soaks {
		all, quarters := merge(s.windows), slices.Collect(slices.Chunk(s.windows, soakWindows/4))
		rows = append(rows, fmt.Sprintf("%s | %d | %d | %.0f | %.0f | %.0f | %.0f | %.0f / %.0f", s.fleet.name, len(all.latenciesMs), all.failed,
			all.p99Ms(), all.cpuSeconds, all.writtenMB, all.memoryMB, merge(quarters[2]).memoryMB, merge(quarters[3]).memoryMB))
	}
	printTable([]string{fmt.Sprintf("%d nodes, %.0f minutes", *soakNodes, soakTime.Minutes()), "API calls", "Failed", "Latency, p99, ms", "CPU time, s",
		"Device writes, MB", "Memory, MB", "In the third / last quarter"}, rows)
}
