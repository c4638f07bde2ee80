package drill

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// lockHolders are two sessions, of which one holds a lock through each step while the other waits for it. They swap only between
// steps, because a restore may undo a handover that came after its backup.
type lockHolders struct {
	violation
	holders      atomic.Int32
	acquisitions atomic.Int32
	release      chan struct{}
}

func startLockHolders(c *clientv3.Client) *lockHolders {
	l := &lockHolders{release: make(chan struct{}, 1)}
	for range 2 {
		// The TTL outlasts every outage, so a session must never end.
		session := must(concurrency.NewSession(c, concurrency.WithTTL(int(patience.Seconds()))))
		go l.contend(session)
		go func() {
			<-session.Done()
			l.record("a lock holder lost its lease")
		}()
	}
	return l
}

func (l *lockHolders) contend(session *concurrency.Session) {
	for {
		mutex := concurrency.NewMutex(session, "/app/lock")
		retry(mutex.Lock)
		if l.holders.Add(1) > 1 {
			l.record("two sessions held the lock")
		}
		l.acquisitions.Add(1)
		<-l.release
		retry(func(ctx context.Context) error {
			response, err := session.Client().Txn(ctx).If(mutex.IsOwner()).Commit()
			if err == nil && !response.Succeeded {
				l.record("the lock was taken from its holder")
			}
			return err
		})
		l.holders.Add(-1)
		retry(mutex.Unlock)
	}
}

func retry(request func(context.Context) error) {
	for request(context.Background()) != nil {
		time.Sleep(pace)
	}
}

func (l *lockHolders) check(d *drill) {
	next := max(l.acquisitions.Load(), 1) + 1
	l.release <- struct{}{}
	d.eventually("the lock", func() error {
		l.requireNone(d)
		if l.acquisitions.Load() < next {
			return errors.New("it was not handed over")
		}
		return nil
	})
	l.requireNone(d)
}
