package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"
)

// linkFault decides how long a chunk of bytes from or to the broken member is held back.
type linkFault struct {
	pid, member int
	delay       func(isOutgoing bool) time.Duration
}

// proxies forward the peer connections of a cluster that was started behind them.
type proxies struct {
	listeners []net.Listener
	fault     atomic.Pointer[linkFault]
}

func address(offset int) string { return strings.TrimPrefix(loopback(offset), "http://") }

func startProxies() *proxies {
	p := &proxies{}
	for member := range 3 {
		listener := must(net.Listen("tcp", address(peerPorts+member)))
		p.listeners = append(p.listeners, listener)
		go func() {
			for {
				caller, err := listener.Accept()
				if err != nil {
					return
				}
				go p.serve(caller, member)
			}
		}()
	}
	return p
}

func (p *proxies) stop() {
	for _, listener := range p.listeners {
		_ = listener.Close()
	}
}

func (p *proxies) serve(caller net.Conn, member int) {
	callee, err := net.Dial("tcp", address(proxiedPorts+member))
	if err != nil {
		_ = caller.Close()
		return
	}
	pid := owner(caller)
	delay := func(isFromCaller bool) func() time.Duration {
		return func() time.Duration {
			if fault := p.fault.Load(); fault != nil && (fault.pid == pid || fault.member == member) {
				return fault.delay(isFromCaller == (fault.pid == pid))
			}
			return 0
		}
	}
	go forward(caller, callee, delay(true))
	forward(callee, caller, delay(false))
}

// forward keeps the order of the bytes, as TCP does, so one late chunk delays those after it.
func forward(from, to net.Conn, delay func() time.Duration) {
	type chunk struct {
		bytes []byte
		due   time.Time
	}
	chunks := make(chan chunk, 4096)
	go func() {
		for c := range chunks {
			time.Sleep(time.Until(c.due))
			_, _ = to.Write(c.bytes)
		}
		_ = to.Close()
	}()
	defer close(chunks)
	for {
		bytes := make([]byte, 4096)
		n, err := from.Read(bytes)
		if err != nil {
			return
		}
		chunks <- chunk{bytes[:n], time.Now().Add(delay())}
	}
}

// owner returns the process at the other end of a loopback connection, or 0 if it has gone.
func owner(conn net.Conn) (pid int) {
	ends := fmt.Sprintf(":%04X 0100007F:%04X", conn.RemoteAddr().(*net.TCPAddr).Port, conn.LocalAddr().(*net.TCPAddr).Port)
	for line := range strings.Lines(string(must(os.ReadFile("/proc/net/tcp")))) {
		if !strings.Contains(line, ends) {
			continue
		}
		socket := "socket:[" + strings.Fields(line)[9] + "]"
		for _, fd := range must(filepath.Glob("/proc/[0-9]*/fd/*")) {
			if target, _ := os.Readlink(fd); target == socket {
				must(fmt.Sscanf(fd, "/proc/%d/", &pid))
			}
		}
	}
	return pid
}
