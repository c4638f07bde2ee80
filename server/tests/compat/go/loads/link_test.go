package loads

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"
)

// direction paces the bytes of all connections that share it.
type direction struct {
	bytesPerSecond int
	mutex          sync.Mutex
	freeAt         time.Time
}

// wait returns when the direction has carried this many more bytes.
func (d *direction) wait(bytes int) {
	d.mutex.Lock()
	// Sleeps overshoot, so the link may make up for a short pause.
	if earliest := time.Now().Add(-5 * time.Millisecond); d.freeAt.Before(earliest) {
		d.freeAt = earliest
	}
	d.freeAt = d.freeAt.Add(time.Duration(bytes) * time.Second / time.Duration(d.bytesPerSecond))
	until := d.freeAt
	d.mutex.Unlock()
	time.Sleep(time.Until(until))
}

// shape describes a link. The zero value is no link at all.
type shape struct {
	// BytesPerSecond applies in each direction. 0 is unlimited.
	BytesPerSecond int
	RoundTrip      time.Duration
	// IsPerConnection gives each connection the whole rate.
	IsPerConnection bool
}

func (s shape) carry(to, from net.Conn, d *direction) {
	type packet struct {
		bytes []byte
		dueAt time.Time
	}
	packets := make(chan packet, 1024)
	go func() {
		for p := range packets {
			time.Sleep(time.Until(p.dueAt))
			_, _ = to.Write(p.bytes)
		}
		_ = to.Close()
	}()
	defer close(packets)
	for buffer := make([]byte, 32<<10); ; {
		count, err := from.Read(buffer)
		if err != nil {
			return
		}
		if s.BytesPerSecond > 0 {
			d.wait(count)
		}
		packets <- packet{slices.Clone(buffer[:count]), time.Now().Add(s.RoundTrip / 2)}
	}
}

// newLink returns an address that leads to target, until ctx ends.
func newLink(ctx context.Context, target string, s shape) (string, error) {
	if s == (shape{}) {
		return target, nil
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	var up, down *direction
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", target)
			if err != nil {
				_ = client.Close()
				continue
			}
			if up == nil || s.IsPerConnection {
				up, down = &direction{bytesPerSecond: s.BytesPerSecond}, &direction{bytesPerSecond: s.BytesPerSecond}
			}
			go s.carry(server, client, up)
			go s.carry(client, server, down)
		}
	}()
	return listener.Addr().String(), nil
}
