package drill

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const writtenPrefix = "/app/written/"

type entry struct {
	value    string
	revision int64
}

// list returns the writer's keys and the revision at which they were read.
func list(ctx context.Context, c *clientv3.Client) (map[string]entry, int64, error) {
	response, err := c.Get(ctx, writtenPrefix, clientv3.WithPrefix())
	if err != nil {
		return nil, 0, err
	}
	entries := map[string]entry{}
	for _, kv := range response.Kvs {
		entries[string(kv.Key)] = entry{string(kv.Value), kv.ModRevision}
	}
	return entries, response.Header.Revision, nil
}

// A writer puts one new key after another, and remembers those that the cluster has promised to keep.
type writer struct {
	violation
	mutex     sync.Mutex
	promised  map[string]entry
	revision  int64
	lastError error
	// acknowledgedAt and longestGap concern successful puts.
	acknowledgedAt time.Time
	longestGap     time.Duration
}

func startWriter(c *clientv3.Client) *writer {
	w := &writer{promised: map[string]entry{}, acknowledgedAt: time.Now()}
	go func() {
		for n := 0; ; n++ {
			w.put(c, strconv.Itoa(n))
			time.Sleep(pace)
		}
	}()
	return w
}

func (w *writer) put(c *clientv3.Client, name string) {
	ctx, cancel := requestContext()
	defer cancel()
	response, err := c.Put(ctx, writtenPrefix+name, name)
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if w.lastError = err; err != nil {
		return
	}
	if response.Header.Revision <= w.revision {
		w.record("a put got revision %d after %d", response.Header.Revision, w.revision)
	}
	w.revision = response.Header.Revision
	w.promised[writtenPrefix+name] = entry{name, w.revision}
	w.longestGap, w.acknowledgedAt = max(w.longestGap, time.Since(w.acknowledgedAt)), time.Now()
}

func (w *writer) takeLongestGap() (gap time.Duration) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	gap, w.longestGap = w.longestGap, 0
	return gap
}

func (w *writer) mayLoseAfter(revision int64) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	maps.DeleteFunc(w.promised, func(_ string, e entry) bool { return e.revision > revision })
}

func (w *writer) state() (promised map[string]entry, lastError error) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	return maps.Clone(w.promised), w.lastError
}

func (w *writer) awaitProgress(d *drill) {
	before, _ := w.state()
	d.eventually("the writer", func() error {
		if now, err := w.state(); len(now) == len(before) {
			return fmt.Errorf("no put was acknowledged: %v", err)
		}
		return nil
	})
}

func (w *writer) check(d *drill) {
	w.awaitProgress(d)
	w.requireNone(d)
	promised, _ := w.state()
	for _, member := range d.members {
		stored, _ := d.listAt(member)
		for key, want := range promised {
			if stored[key] != want {
				d.Fatalf("%s was acknowledged as %+v, but %s has %+v", key, want, member.name, stored[key])
			}
		}
	}
}

func (d *drill) listAt(member *host) (entries map[string]entry, revision int64) {
	d.eventually("the written keys", func() error {
		return d.ask(member, func(ctx context.Context, c *clientv3.Client) (err error) {
			entries, revision, err = list(ctx, c)
			return err
		})
	})
	return entries, revision
}
