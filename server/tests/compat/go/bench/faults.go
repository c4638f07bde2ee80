package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	faultTime = 10 * time.Second
	// Latency is reported for the rest of faultTime.
	settleTime = 5 * time.Second
	// Clients give up after this and try again, as they must with etcd, which drops proposals in an election.
	attemptTime = 100 * time.Millisecond
)

// fault breaks one member of three until the cluster stops. Exactly one of the last three fields is set.
type fault struct {
	name       string
	onFollower bool
	// inject is strace's argument for the member's syncs.
	inject string
	delay  func(isOutgoing bool) time.Duration
	signal syscall.Signal
}

var faults = []fault{
	{name: "leader's fsync hangs", inject: "delay_enter=60s"},
	{name: "leader's fsync takes 200 ms", inject: "delay_enter=200ms"},
	{name: "leader's fsync fails", inject: "error=EIO"},
	{name: "leader is killed", signal: syscall.SIGKILL},
	{name: "leader is frozen", signal: syscall.SIGSTOP},
	{name: "leader's round trips take 300 ms", delay: func(bool) time.Duration { return 150 * time.Millisecond }},
	{name: "leader's links lose 10% of packets", delay: func(bool) time.Duration { return when(rand.N(10) == 0, 200*time.Millisecond) }},
	{name: "leader cannot send", delay: func(isOutgoing bool) time.Duration { return when(isOutgoing, time.Minute) }},
	{name: "leader cannot receive", delay: func(isOutgoing bool) time.Duration { return when(!isOutgoing, time.Minute) }},
	{name: "follower's fsync hangs", onFollower: true, inject: "delay_enter=60s"},
}

func when(condition bool, delay time.Duration) time.Duration {
	if condition {
		return delay
	}
	return 0
}

// compareFaults prints what a client of the two healthy members sees, as medians of the rounds.
func compareFaults(servers []server, filter *regexp.Regexp) {
	header := []string{"Fault"}
	for _, s := range servers {
		header = append(header, s.name+": longest gap, ms", s.name+": put before / after, ms")
	}
	var rows []string
	for _, f := range faults {
		if !filter.MatchString("fault: " + f.name) {
			continue
		}
		row := []string{f.name}
		for _, s := range servers {
			var gaps, before, after []float64
			for range *rounds {
				progress("fault: %s: %s", f.name, s.name)
				gap, quiet, broken := f.measure(s)
				gaps, before, after = append(gaps, gap), append(before, quiet), append(after, broken)
			}
			row = append(row, fmt.Sprintf("%.0f | %.1f / %.1f", quantile(gaps, 0.5), quantile(before, 0.5), quantile(after, 0.5)))
		}
		rows = append(rows, strings.Join(row, " | "))
	}
	printTable(header, rows)
	if filter.MatchString("fault: catch-up") {
		rows = nil
		for _, s := range servers {
			progress("fault: catch-up: %s", s.name)
			rows = append(rows, s.name+" | "+catchUp(s))
		}
		printTable([]string{"A follower misses 40 MB of 600 MB", "It writes, MB", "Time, s"}, rows)
	}
}

// memberAt returns the position in c.members of the member with this endpoint.
func memberAt(endpoint string) int {
	return must(strconv.Atoi(endpoint[strings.LastIndex(endpoint, ":")+1:])) - *firstPort
}

func (f fault) measure(s server) (gapMs, quietMs, brokenMs float64) {
	var p *proxies
	listenPorts := peerPorts
	if f.delay != nil {
		p, listenPorts = startProxies(), proxiedPorts
		defer p.stop()
	}
	c := s.startBehind(3, listenPorts)
	defer c.stop()
	broken, healthy := memberAt(c.endpoints[0]), c.endpoints[1:]
	if f.onFollower {
		broken, healthy = memberAt(c.endpoints[2]), c.endpoints[:2]
	}
	_, quietMs = putInTurn(c, healthy, 2*time.Second, 0)
	process := c.members[broken].Process
	switch {
	case f.delay != nil:
		p.fault.Store(&linkFault{process.Pid, broken, f.delay})
	case f.inject != "":
		strace := exec.Command("strace", "-qqf", "-o", os.DevNull, "-p", strconv.Itoa(process.Pid),
			"-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:"+f.inject)
		strace.Stderr = os.Stderr
		check(strace.Start())
		defer func() {
			_ = strace.Process.Kill()
			_ = strace.Wait()
		}()
	default:
		check(process.Signal(f.signal))
	}
	gapMs, brokenMs = putInTurn(c, healthy, faultTime, settleTime)
	return gapMs, quietMs, brokenMs
}

// putInTurn writes through the endpoints in turn. It returns the longest time between two successes, and the mean time per
// success after `skip`.
func putInTurn(c *cluster, endpoints []string, total, skip time.Duration) (gapMs, meanMs float64) {
	first, second := c.connect(endpoints[0]), c.connect(endpoints[1])
	began, count := time.Now(), 0
	last, gap, patience := began, time.Duration(0), attemptTime
	for ; time.Since(began) < total; first, second = second, first {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		_, err := first.Put(ctx, "key", "value")
		cancel()
		if err != nil {
			// A cluster that is merely slow has to be given time.
			patience = min(patience+attemptTime/2, time.Second)
			continue
		}
		gap, last = max(gap, time.Since(last)), time.Now()
		if last.Sub(began) > skip {
			count++
		}
	}
	return float64(max(gap, time.Since(last)).Milliseconds()), float64((total - skip).Milliseconds()) / float64(count)
}

func catchUp(s server) string {
	const valueBytes, stateValues, gapValues = 4000, 150_000, 10_000
	c := s.start(3)
	defer c.stop()
	ctx, leader, value := context.Background(), c.connect(c.endpoints[0]), strings.Repeat("v", valueBytes)
	write := func(prefix string, count int) {
		parallel(64, count, func(n int) { must(leader.Put(ctx, fmt.Sprint(prefix, n), value)) })
	}
	write("state/", stateValues)
	absent := memberAt(c.endpoints[2])
	must(c.connect(c.endpoints[2]).Get(ctx, "caught up"))
	check(c.members[absent].Signal(syscall.SIGTERM))
	<-c.members[absent].Exited
	write("gap/", gapValues)
	began := time.Now()
	restarted := must(c.configs[absent].Start())
	c.members[absent] = restarted
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	// etcd 3.7.5 does not update its applied index when it installs a snapshot. Until it has applied a later entry, it rejects
	// its own startup proposal as "too many requests", and never serves.
	var writer sync.WaitGroup
	writer.Go(func() {
		for ; ctx.Err() == nil; sleep(ctx, 100*time.Millisecond) {
			_, _ = leader.Put(ctx, "later", "")
		}
	})
	must(c.connect(c.endpoints[2]).Get(ctx, "caught up"))
	took := time.Since(began)
	cancel()
	writer.Wait()
	// Checkpoints follow in the background.
	time.Sleep(2 * time.Second)
	_, written, _ := strings.Cut(string(must(os.ReadFile(fmt.Sprintf("/proc/%d/io", restarted.Pid)))), "\nwrite_bytes:")
	return fmt.Sprintf("%.0f | %.1f", must(strconv.ParseFloat(strings.Fields(written)[0], 64))/1e6, took.Seconds())
}
