package main

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"runtime"
	"time"
)

const loginsPerRound = 40

// compareLogins prints the median time of a login, on a quiet host and beside busy processes.
func compareLogins(servers []server, filter *regexp.Regexp) {
	header := []string{"Median login, ms"}
	for _, s := range servers {
		header = append(header, s.name)
	}
	var rows []string
	for _, loopsPerCore := range []int{0, 3} {
		row := fmt.Sprintf("login: %d busy loops per core", loopsPerCore)
		if !filter.MatchString(row) {
			continue
		}
		progress("%s", row)
		samples := make([][]float64, len(servers))
		for range *rounds {
			for i, s := range servers {
				samples[i] = append(samples[i], loginMillis(s, loopsPerCore*runtime.NumCPU())...)
			}
		}
		for _, millis := range samples {
			row += fmt.Sprintf(" | %.0f", quantile(millis, 0.5))
		}
		rows = append(rows, row)
	}
	printTable(header, rows)
}

func loginMillis(s server, busyLoops int) (millis []float64) {
	c := s.start(1)
	defer c.stop()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	client := c.clients[0]
	must(client.UserAdd(ctx, "root", "secret"))
	must(client.UserGrantRole(ctx, "root", "root"))
	must(client.AuthEnable(ctx))
	for range busyLoops {
		loop := exec.Command("sh", "-c", "while :; do :; done")
		check(loop.Start())
		defer func() {
			check(loop.Process.Kill())
			_ = loop.Wait()
		}()
	}
	for range loginsPerRound {
		// Without a pause, the scheduler would treat the server as another busy loop.
		time.Sleep(100 * time.Millisecond)
		began := time.Now()
		must(client.Authenticate(ctx, "root", "secret"))
		millis = append(millis, time.Since(began).Seconds()*1000)
	}
	return millis
}
