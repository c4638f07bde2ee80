package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// manyWatchers spreads prefix watchers over 100 streams and some keys, sends each watcher three events, and closes the
// streams.
func manyWatchers(c *cluster, count, keys int) []figure {
	const streamCount, events = 100, 3
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	writer, value := c.connect(c.endpoints[0]), strings.Repeat("v", 256)
	client := pb.NewWatchClient(c.connect(c.endpoints[0]).ActiveConnection())
	key := func(n int) string { return fmt.Sprintf("/watched/%08d/", n%keys) }
	streams, perStream := make([]pb.Watch_WatchClient, streamCount), count/streamCount
	emptyBytes := c.anonymousBytes()
	create := c.cpuMicrosPer(count, func() {
		parallel(streamCount, streamCount, func(s int) {
			streams[s] = must(client.Watch(ctx))
			for n := range perStream {
				prefix := key(n*streamCount + s)
				request := &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: []byte(prefix + "\xff")}
				check(streams[s].Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}}))
				if response := must(streams[s].Recv()); !response.Created || response.Canceled {
					panic("a watch was rejected: " + response.CancelReason)
				}
			}
		})
	})
	watcherBytes := (c.anonymousBytes() - emptyBytes) / float64(count)
	deliver := c.cpuMicrosPer(events*count, func() {
		// An event can arrive before the response to its put, which cancel would then fail.
		var puts sync.WaitGroup
		defer puts.Wait()
		puts.Go(func() {
			parallel(min(keys, 256), events*keys, func(n int) { must(writer.Put(ctx, key(n), value)) })
		})
		parallel(streamCount, streamCount, func(s int) {
			received := 0
			for received < events*perStream {
				received += len(must(streams[s].Recv()).Events)
			}
			expect("events of a stream", received, events*perStream)
		})
	})
	cancel()
	end := time.Now().Add(time.Second)
	longest := quantile(latenciesMillis(func() bool { return time.Now().Before(end) }, smallPut(writer)), 1)
	return []figure{{"CPU time per new watcher, µs", create}, {"memory per watcher, B", watcherBytes},
		{"CPU time per event, with the puts, µs", deliver}, {"longest put while all streams close, ms", longest}}
}
