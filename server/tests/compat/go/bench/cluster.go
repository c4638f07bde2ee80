package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"detcd/clients/launch"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

type server struct {
	name, path string
	// portOffset lets two clusters run at once.
	portOffset int
}

// cluster is a new cluster on loopback.
type cluster struct {
	dir        string
	portOffset int
	configs    []launch.Config
	members    []*launch.Process
	clients    []*clientv3.Client
	// endpoints has the leader first.
	endpoints []string
	// Both are nil without TLS.
	tls       *tls.Config
	loadFlags []string
}

// The offsets of the ports after the three client ports.
const peerPorts, proxiedPorts = 3, 6

func loopback(offset int) string {
	scheme := "http"
	if *usesTLS {
		scheme = "https"
	}
	return fmt.Sprintf("%s://127.0.0.1:%d", scheme, *firstPort+offset)
}

// start returns once every member serves.
func (s server) start(size int) *cluster { return s.startBehind(size, peerPorts) }

// startFloor starts copies of server/examples/echo.rs. Clients wait until they listen.
func (s server) startFloor(size int) *cluster {
	c := &cluster{}
	for i := range size {
		endpoint := loopback(s.portOffset + i)
		process := must(launch.Run(exec.Command(s.path, strings.TrimPrefix(endpoint, "http://"))))
		c.members, c.endpoints = append(c.members, process), append(c.endpoints, endpoint)
	}
	return c
}

// startBehind starts members that listen for peers at the ports from listenPorts on, and advertise the usual ones.
func (s server) startBehind(size, listenPorts int) *cluster {
	c := s.launch(size, listenPorts)
	c.awaitEndpoints(size)
	return c
}

func (s server) launch(size, listenPorts int, flags ...string) *cluster {
	c := &cluster{dir: must(os.MkdirTemp(*dataDir, "bench")), portOffset: s.portOffset}
	var peers, tlsFlags []string
	if *usesTLS {
		tlsFlags, c.loadFlags, c.tls = mutualTLS(c.dir)
	}
	for i := range size {
		peers = append(peers, fmt.Sprintf("m%d=%s", i, loopback(s.portOffset+peerPorts+i)))
	}
	for i := range size {
		config := launch.Config{
			Program: s.path, Name: fmt.Sprint("m", i), DataDir: fmt.Sprintf("%s/m%d", c.dir, i),
			ClientURL: loopback(s.portOffset + i), PeerURL: loopback(s.portOffset + peerPorts + i), ListenPeerURL: loopback(s.portOffset + listenPorts + i),
			InitialCluster: strings.Join(peers, ","),
			Flags:          slices.Concat([]string{"--quota-backend-bytes=137438953472", "--log-level=error"}, tlsFlags, flags),
			Log:            os.Stderr,
		}
		c.configs, c.members = append(c.configs, config), append(c.members, must(config.Start()))
	}
	return c
}

// awaitEndpoints waits until the first members serve.
func (c *cluster) awaitEndpoints(size int) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for i := range size {
		endpoint := loopback(c.portOffset + i)
		client := c.connect(endpoint)
		must(client.Get(ctx, "ready"))
		position := len(c.endpoints)
		if status := must(client.Status(ctx, endpoint)); status.Leader == status.Header.MemberId {
			position = 0
		}
		c.endpoints = slices.Insert(c.endpoints, position, endpoint)
	}
}

// connect opens a connection that lasts until the cluster stops.
func (c *cluster) connect(endpoint string) *clientv3.Client {
	// gRPC's default delay of a second between attempts would be part of each restart time.
	const retry = 10 * time.Millisecond
	quickly := grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: retry, Multiplier: 1, MaxDelay: retry}, MinConnectTimeout: time.Hour})
	client := must(clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, TLS: c.tls, DialOptions: []grpc.DialOption{quickly}, Logger: zap.NewNop()}))
	c.clients = append(c.clients, client)
	return client
}

func (c *cluster) disconnect() {
	for _, client := range c.clients {
		_ = client.Close()
	}
	c.clients = nil
}

func (c *cluster) stop() {
	c.disconnect()
	for _, member := range c.members {
		member.Kill()
	}
	check(os.RemoveAll(c.dir))
}

// sum adds up the numbers that pick selects from a file of each member in /proc.
func (c *cluster) sum(file string, pick func(text string) []string) (total float64) {
	for _, member := range c.members {
		for _, number := range pick(string(must(os.ReadFile(fmt.Sprintf("/proc/%d/%s", member.Pid, file))))) {
			total += must(strconv.ParseFloat(number, 64))
		}
	}
	return total
}

// cpuMicrosPer returns the members' user and system time during work, divided by count.
func (c *cluster) cpuMicrosPer(count int, work func()) float64 {
	before := c.cpuMicros()
	work()
	return (c.cpuMicros() - before) / float64(count)
}

// cpuMicros reads the members' CPU clocks, because /proc counts in ticks of 10 ms.
func (c *cluster) cpuMicros() (total float64) {
	for _, member := range c.members {
		var used unix.Timespec
		// The ID that clock_getcpuclockid returns.
		check(unix.ClockGettime(int32(^member.Pid<<3|2), &used))
		total += float64(used.Nano()) / 1000
	}
	return total
}

func (c *cluster) anonymousBytes() float64 {
	return 1024 * c.sum("status", func(status string) []string {
		_, rest, isRunning := strings.Cut(status, "RssAnon:")
		if !isRunning {
			panic("a member has exited; its log above has the cause")
		}
		return strings.Fields(rest)[:1]
	})
}
