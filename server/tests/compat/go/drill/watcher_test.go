package drill

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A watcher caches the writer's keys. It lists them again only after a compaction, so a missed event or an unannounced
// rollback leaves a difference for good.
type watcher struct {
	violation
	// allowedLists counts the recoveries that have not yet ended the watch.
	allowedLists atomic.Int32
	mutex        sync.Mutex
	cache        map[string]entry
	revision     int64
}

func startWatcher(c *clientv3.Client) *watcher {
	w := &watcher{}
	go func() {
		for ; ; time.Sleep(pace) {
			entries, revision, err := list(context.Background(), c)
			if err != nil {
				continue
			}
			w.advance(revision, func() { w.cache = entries })
			if err := w.follow(c, revision+1); !errors.Is(err, rpctypes.ErrCompacted) || w.allowedLists.Add(-1) < 0 {
				w.record("the watch ended unexpectedly: %v", err)
			}
		}
	}()
	return w
}

func (w *watcher) follow(c *clientv3.Client, from int64) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for response := range c.Watch(ctx, writtenPrefix, clientv3.WithPrefix(), clientv3.WithRev(from)) {
		if err := response.Err(); err != nil {
			return err
		}
		for _, event := range response.Events {
			kv := event.Kv
			w.advance(kv.ModRevision, func() { w.cache[string(kv.Key)] = entry{string(kv.Value), kv.ModRevision} })
		}
	}
	return errors.New("its channel was closed")
}

func (w *watcher) advance(revision int64, update func()) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if revision <= w.revision {
		w.record("the watcher got revision %d after %d", revision, w.revision)
	}
	w.revision = revision
	update()
}

func (w *watcher) check(d *drill) {
	stored, revision := d.listAt(d.members[0])
	var cached map[string]entry
	d.eventually("the watcher", func() error {
		w.mutex.Lock()
		defer w.mutex.Unlock()
		if w.revision < revision {
			return fmt.Errorf("it is at revision %d of %d", w.revision, revision)
		}
		cached = maps.Clone(w.cache)
		return nil
	})
	w.requireNone(d)
	// Each key is written once, so this is the cache as of that revision.
	maps.DeleteFunc(cached, func(_ string, e entry) bool { return e.revision > revision })
	if !maps.Equal(cached, stored) {
		d.Fatalf("at revision %d, the watcher's %d keys differ from the cluster's %d", revision, len(cached), len(stored))
	}
}
