package main

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const witnessMember = 2

// withWitness runs work on two data members and a witness whose round trips take 100 ms. The endpoints are those of the data members.
func withWitness(s server, work func(c *cluster)) {
	p := startProxies()
	defer p.stop()
	c := s.launch(3, proxiedPorts, "--initial-cluster-witness=m2")
	defer c.stop()
	p.fault.Store(&linkFault{c.members[witnessMember].Pid, witnessMember, func(bool) time.Duration { return 50 * time.Millisecond }})
	c.awaitEndpoints(2)
	work(c)
}

func leaderPutMs(c *cluster) float64 {
	_, meanMs := putInTurn(c, []string{c.endpoints[0], c.endpoints[0]}, 4*time.Second, time.Second)
	return meanMs
}

func measureWitness(s server, filter *regexp.Regexp) {
	if !filter.MatchString("witness") {
		return
	}
	var with, without []float64
	for range *rounds {
		progress("witness: latency")
		withWitness(s, func(c *cluster) { with = append(with, leaderPutMs(c)) })
		p := startProxies()
		c := s.startBehind(2, proxiedPorts)
		without = append(without, leaderPutMs(c))
		c.stop()
		p.stop()
	}
	rows := []string{fmt.Sprintf("put with / without the witness, ms | %.2f / %.2f", quantile(with, 0.5), quantile(without, 0.5))}
	for place, role := range []string{"leader", "follower", "witness"} {
		progress("witness: loss of the %s", role)
		rows = append(rows, fmt.Sprintf("longest gap after the %s is killed / frozen, ms | %.0f / %.0f",
			role, witnessGapMs(s, place, syscall.SIGKILL), witnessGapMs(s, place, syscall.SIGSTOP)))
	}
	withWitness(s, func(c *cluster) {
		client := c.connect(c.endpoints[0])
		for round := 1; round <= 3; round++ {
			progress("witness: size, round %d", round)
			memoryMB, diskMB := witnessSizeAfterPuts(c, client)
			rows = append(rows, fmt.Sprintf("peak memory / disk of the witness up to %d MB of puts, MB | %.1f / %.1f", round*400, memoryMB, diskMB))
		}
	})
	printTable([]string{"Two members and a witness", s.name}, rows)
}

func witnessGapMs(s server, place int, signal syscall.Signal) (gapMs float64) {
	withWitness(s, func(c *cluster) {
		survivor := c.endpoints[(place+1)%2]
		putInTurn(c, c.endpoints, 2*time.Second, 0)
		check(c.members[memberAt(append(c.endpoints, loopback(witnessMember))[place])].Signal(signal))
		gapMs, _ = putInTurn(c, []string{survivor, survivor}, 4*time.Second, 0)
	})
	return gapMs
}

func witnessSizeAfterPuts(c *cluster, client *clientv3.Client) (memoryMB, diskMB float64) {
	witness, value := &cluster{members: c.members[witnessMember:]}, strings.Repeat("v", 4000)
	for range 20 {
		parallel(8, 5000, func(n int) { must(client.Put(context.Background(), objectKey(n), value)) })
		// du fails if a file disappears meanwhile, but still prints the total.
		usage, _ := exec.Command("du", "-sB1", c.configs[witnessMember].DataDir).Output()
		memoryMB, diskMB = max(memoryMB, witness.anonymousBytes()/1e6), max(diskMB, must(strconv.ParseFloat(strings.Fields(string(usage))[0], 64))/1e6)
	}
	return memoryMB, diskMB
}
