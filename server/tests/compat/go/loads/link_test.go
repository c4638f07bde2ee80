package loads

import (
	"context"
	"io"
	"net"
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

type pacedWriter struct {
	io.Writer
	*direction
}

func (w pacedWriter) Write(bytes []byte) (int, error) {
	w.wait(len(bytes))
	return w.Writer.Write(bytes)
}

// newLink returns an address that leads to target at this rate, until ctx ends.
func newLink(ctx context.Context, target string, bytesPerSecond int) (string, error) {
	if bytesPerSecond == 0 {
		return target, nil
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	up, down := &direction{bytesPerSecond: bytesPerSecond}, &direction{bytesPerSecond: bytesPerSecond}
	carry := func(to, from net.Conn, d *direction) {
		_, _ = io.Copy(pacedWriter{to, d}, from)
		_ = to.Close()
	}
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
			go carry(server, client, up)
			go carry(client, server, down)
		}
	}()
	return listener.Addr().String(), nil
}
