package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"
)

const (
	ordinaryClients    = 20
	ordinaryRate       = 50
	ordinaryValueBytes = 2048
)

// An ordinaryDay is a cluster whose clients are connected to all members. Each client watches its own prefix and updates a key in it.
type ordinaryDay struct {
	*cluster
	updates, events atomic.Int64
	// figures has one sample for each round.
	figures map[string][]float64
}

var ordinaryFigures = []string{
	"idle: CPU ms per second", "idle: context switches per second",
	"50/s: CPU ms per second", "50/s: context switches per second", "50/s: median compare-and-swap, ms", "50/s: device flushes per update",
}

func startOrdinaryDay(s server, members int) *ordinaryDay {
	day := &ordinaryDay{cluster: s.start(members), figures: map[string][]float64{}}
	day.disconnect()
	for i := range ordinaryClients {
		client := must(clientv3.New(clientv3.Config{Endpoints: day.endpoints, TLS: day.tls, Logger: zap.NewNop()}))
		day.clients = append(day.clients, client)
		changes := client.Watch(context.Background(), fmt.Sprintf("/%d/", i), clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
		<-changes
		go func() {
			for response := range changes {
				day.events.Add(int64(len(response.Events)))
			}
		}()
	}
	return day
}

// update returns the latency of its compare-and-swap.
func (day *ordinaryDay) update(client int, value string) time.Duration {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	key, revision := fmt.Sprintf("/%d/key", client), int64(0)
	if found := must(day.clients[client].Get(ctx, key)).Kvs; len(found) > 0 {
		revision = found[0].ModRevision
	}
	began := time.Now()
	swap := day.clients[client].Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", revision)).Then(clientv3.OpPut(key, value))
	if !must(swap.Commit()).Succeeded {
		panic("a compare-and-swap failed on " + key + ", which has one writer")
	}
	day.updates.Add(1)
	return time.Since(began)
}

// load makes a fixed number of updates at random times. Every server gets the same times for one seed.
func (day *ordinaryDay) load(seed uint64) (latenciesMs []float64) {
	random, began := rand.New(rand.NewPCG(seed, 0)), time.Now()
	var workers sync.WaitGroup
	var turns [ordinaryClients]sync.Mutex
	latenciesMs = make([]float64, int(ordinaryRate*ordinaryTime.Seconds()))
	for i := range latenciesMs {
		at, client, value := time.Duration(random.Int64N(int64(*ordinaryTime))), random.IntN(ordinaryClients), make([]byte, ordinaryValueBytes)
		for n := range value {
			value[n] = byte(random.Uint32())
		}
		workers.Go(func() {
			time.Sleep(time.Until(began.Add(at)))
			turns[client].Lock()
			defer turns[client].Unlock()
			latenciesMs[i] = day.update(client, string(value)).Seconds() * 1000
		})
	}
	workers.Wait()
	time.Sleep(time.Until(began.Add(*ordinaryTime)))
	return latenciesMs
}

// record adds the CPU time and the context switches per second of work.
func (day *ordinaryDay) record(phase string, work func()) {
	began, switches := time.Now(), day.contextSwitches()
	micros := day.cpuMicrosPer(1, work)
	seconds := time.Since(began).Seconds()
	day.add(phase+": CPU ms per second", micros/1000/seconds)
	day.add(phase+": context switches per second", (day.contextSwitches()-switches)/seconds)
}

func (day *ordinaryDay) add(figure string, sample float64) {
	day.figures[figure] = append(day.figures[figure], sample)
}

// deviceFlushes counts for the whole block device of the data directories. It is 0 if they have none.
func deviceFlushes() float64 {
	var found unix.Stat_t
	check(unix.Stat(*dataDir, &found))
	stat, _ := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(found.Dev), unix.Minor(found.Dev)))
	if fields := strings.Fields(string(stat)); len(fields) > 15 {
		return must(strconv.ParseFloat(fields[15], 64))
	}
	return 0
}

func measureOrdinaryDay(servers []server, members int) (days []*ordinaryDay) {
	for i, s := range servers {
		s.portOffset = 10 * i
		day := startOrdinaryDay(s, members)
		defer day.stop()
		day.load(0)
		days = append(days, day)
	}
	for round := range *rounds {
		progress("ordinary day, %d members: round %d of %d", members, round+1, *rounds)
		for n := range days {
			day := days[(n+round)%len(days)]
			var latenciesMs []float64
			flushes := deviceFlushes()
			day.record("50/s", func() { latenciesMs = day.load(uint64(round + 1)) })
			day.add("50/s: median compare-and-swap, ms", quantile(latenciesMs, 0.5))
			day.add("50/s: device flushes per update", (deviceFlushes()-flushes)/float64(len(latenciesMs)))
		}
		// Idle clusters hardly disturb each other.
		var idlers sync.WaitGroup
		for _, day := range days {
			idlers.Go(func() { day.record("idle", func() { time.Sleep(*ordinaryTime) }) })
		}
		idlers.Wait()
	}
	for i, day := range days {
		if day.events.Load() != day.updates.Load() {
			panic(fmt.Sprintf("%s: %d watch events for %d updates", servers[i].name, day.events.Load(), day.updates.Load()))
		}
	}
	return days
}

func compareOrdinaryDay(servers []server, filter *regexp.Regexp) {
	var rows []string
	for _, members := range []int{3, 1} {
		name := map[int]string{3: "three members", 1: "one member"}[members]
		if !filter.MatchString("ordinary day, " + name) {
			continue
		}
		days := measureOrdinaryDay(servers, members)
		for _, figure := range ordinaryFigures {
			ours := days[0].figures[figure]
			row := fmt.Sprintf("%s, %s | %.4g", name, figure, quantile(ours, 0.5))
			for _, theirs := range days[1:] {
				row += fmt.Sprintf(" | %.4g | %v", quantile(theirs.figures[figure], 0.5), pairedRatio(ours, theirs.figures[figure]))
			}
			rows = append(rows, row)
		}
	}
	header := []string{"Ordinary day", "detcd"}
	for _, s := range servers[1:] {
		header = append(header, s.name, "Ratio")
	}
	printTable(header, rows)
}
