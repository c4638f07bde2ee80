package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var archiveURL = os.Getenv("DETCD_TEST_S3")

// background starts a detcd command, and returns the function that stops it.
func (s server) background(arguments ...string) (stop func()) {
	command := exec.Command(s.path, arguments...)
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(command.Start())
	return func() {
		_ = command.Process.Kill()
		_ = command.Wait()
	}
}

func (s server) seconds(arguments ...string) float64 {
	started := time.Now()
	must(exec.Command(s.path, arguments...).Output())
	return time.Since(started).Seconds()
}

// putFor sends 256-byte puts from 200 writers, at about the given rate or, with 0, as fast as possible.
func putFor(client *clientv3.Client, length time.Duration, perSecond int) (count int) {
	tickets, value := make(chan int, 1000), strings.Repeat("v", 256)
	var writers sync.WaitGroup
	for range 200 {
		writers.Go(func() {
			for i := range tickets {
				must(client.Put(context.Background(), fmt.Sprintf("/load/%d/%d", i%5000, i%7), value))
			}
		})
	}
	for started := time.Now(); time.Since(started) < length; count++ {
		if perSecond > 0 {
			time.Sleep(time.Until(started.Add(time.Duration(count) * time.Second / time.Duration(perSecond))))
		}
		tickets <- count
	}
	close(tickets)
	writers.Wait()
	return count
}

func measureDuAndRevert(s server) []string {
	c := s.start(1)
	defer c.stop()
	client, ctl := c.connect(c.endpoints[0]), []string{"ctl", "--endpoints", c.endpoints[0]}
	var revision int64
	for batch := range 10_000 {
		puts := make([]clientv3.Op, 100)
		for i := range puts {
			puts[i] = clientv3.OpPut(fmt.Sprintf("/registry/%d/%d/%d", batch%10, i, batch), "value")
		}
		revision = must(client.Txn(context.Background()).Then(puts...).Commit()).Header.Revision
	}
	grouped, single := s.seconds(append(ctl, "du", "--depth=3")...), s.seconds(append(ctl, "du", "--depth=0")...)
	must(client.Delete(context.Background(), "/registry/0/", clientv3.WithPrefix()))
	revert := s.seconds(append(ctl, "revert", "--prefix=/registry/0/", fmt.Sprint("--to-rev=", revision), fmt.Sprint("--confirm=", revision+1))...)
	return []string{
		fmt.Sprintf("`du` of 1,000,000 keys, in 1,000 groups and singly | %.2f s and %.2f s", grouped, single),
		fmt.Sprintf("`revert` of 100,000 deleted keys | %.1f s", revert),
	}
}

func measureTop(s server) string {
	c := s.start(1)
	defer c.stop()
	client := c.connect(c.endpoints[0])
	microsPerPut := func() float64 {
		var count int
		return c.cpuMicrosPer(1, func() { count = putFor(client, 3*time.Second, 0) }) / float64(count)
	}
	microsPerPut()
	var ratios []float64
	for round := range 4**rounds + 1 {
		var micros [2]float64
		for _, withTop := range []int{round % 2, 1 - round%2} {
			stop := func() {}
			if withTop == 1 {
				stop = s.background("ctl", "--endpoints", c.endpoints[0], "top", "--watch")
			}
			micros[withTop] = microsPerPut()
			stop()
		}
		ratios = append(ratios, micros[1]/micros[0])
	}
	return fmt.Sprintf("CPU time per put with `top --watch`, relative to without: median and quartiles | %.3f (%.3f to %.3f)",
		quantile(ratios, 0.5), quantile(ratios, 0.25), quantile(ratios, 0.75))
}

// measureBackup reads the lag from the archive itself, as a restore would find it.
func measureBackup(s server) []string {
	c := s.start(3)
	defer c.stop()
	archive := "--archive=" + c.dir + "/archive"
	if archiveURL != "" {
		archive = fmt.Sprintf("--archive=%s/bench%d", archiveURL, time.Now().Unix())
	}
	stop := s.background("backup", archive, "--from="+strings.Join(c.endpoints, ","), "--snapshot-interval=20s")
	defer stop()
	time.Sleep(2 * time.Second)
	client, started, done := c.connect(c.endpoints[0]), time.Now(), make(chan int)
	go func() { done <- putFor(client, time.Minute, 5000) }()
	var lags []float64
	for {
		select {
		case count := <-done:
			rate := float64(count) / time.Since(started).Seconds()
			stop()
			return []string{
				fmt.Sprintf("backup lag at %.0f puts/s, three members: median and maximum | %.1f s and %.1f s", rate, quantile(lags, 0.5), quantile(lags, 1)),
				fmt.Sprintf("restore of that archive, %d revisions | %.1f s", count, s.seconds("restore", archive, "--data-dir="+c.dir+"/restored")),
			}
		case <-time.After(370 * time.Millisecond):
			var list struct {
				Ranges []struct {
					LastTime time.Time `json:"last_time"`
				}
			}
			check(json.Unmarshal(must(exec.Command(s.path, "backup", "list", archive, "-w", "json").Output()), &list))
			lags = append(lags, time.Since(list.Ranges[0].LastTime).Seconds())
		}
	}
}

func measureOnCall(s server, filter *regexp.Regexp) {
	var rows []string
	if filter.MatchString("on-call: du") {
		rows = append(rows, measureDuAndRevert(s)...)
	}
	if filter.MatchString("on-call: top") {
		rows = append(rows, measureTop(s))
	}
	if filter.MatchString("on-call: backup") {
		rows = append(rows, measureBackup(s)...)
	}
	printTable([]string{"Command", "Result"}, rows)
}
