package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// threadTimes has CPU times in microseconds. It leaves out threads that have ended.
type threadTimes struct {
	byThread       map[string]float64
	total, busiest float64
}

// threadMicros returns the CPU time of one member's threads during work.
func (c *cluster) threadMicros(member int, work func()) (times threadTimes) {
	read := func() map[string]float64 {
		micros := map[string]float64{}
		for _, dir := range must(filepath.Glob(fmt.Sprintf("/proc/%d/task/*", c.members[member].Pid))) {
			name, _ := os.ReadFile(dir + "/comm")
			if stat, err := os.ReadFile(dir + "/schedstat"); err == nil {
				micros[strings.TrimSpace(string(name))+"/"+filepath.Base(dir)] = must(strconv.ParseFloat(strings.Fields(string(stat))[0], 64)) / 1000
			}
		}
		return micros
	}
	before := read()
	work()
	times.byThread = read()
	for thread := range times.byThread {
		times.byThread[thread] -= before[thread]
		times.total, times.busiest = times.total+times.byThread[thread], max(times.busiest, times.byThread[thread])
	}
	return times
}

// contextSwitches counts the voluntary and involuntary ones of all members. It leaves out threads that have ended.
func (c *cluster) contextSwitches() (total float64) {
	for _, member := range c.members {
		for _, path := range must(filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", member.Pid))) {
			status, _ := os.ReadFile(path)
			for _, rest := range strings.Split(string(status), "ctxt_switches:")[1:] {
				total += must(strconv.ParseFloat(strings.Fields(rest)[0], 64))
			}
		}
	}
	return total
}

// awaitIdle returns after a second in which the members used less than a twentieth of a core.
func (c *cluster) awaitIdle() {
	for isBusy := true; isBusy; {
		isBusy = c.cpuMicrosPer(1, func() { time.Sleep(time.Second) }) >= 50_000
	}
}

// awaitKeys waits until a member serves, and returns its number of objects.
func (c *cluster) awaitKeys(endpoint string) int {
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	return int(must(c.connect(endpoint).Get(ctx, "/registry/", clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithSerializable())).Count)
}

// newestFileBytes returns the size of the first member's last file that matches, or 0.
func (c *cluster) newestFileBytes(pattern string) float64 {
	files := must(filepath.Glob(c.configs[0].DataDir + "/member/" + pattern))
	if len(files) == 0 {
		return 0
	}
	return float64(must(os.Stat(files[len(files)-1])).Size())
}
