package loads

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const bystanderTTLSeconds = 10

var bystanderKinds = []string{"renewal", "get", "watch", "txn", "put 100", "put 15k", "put 20k", "put 200k"}

// bystander is an ordinary client beside a load. It holds a lease and a watch, and repeats requests of each kind.
type bystander struct {
	client *clientv3.Client
	prefix string
	lease  clientv3.LeaseID
	events clientv3.WatchChan
	// worst has the longest request of each of bystanderKinds.
	worst []time.Duration
}

func newBystander(ctx context.Context, client *clientv3.Client, name string) (*bystander, error) {
	lease, err := client.Grant(ctx, bystanderTTLSeconds)
	if err != nil {
		return nil, err
	}
	prefix := "bystander/" + name + "/"
	events := client.Watch(ctx, prefix+"watched", clientv3.WithCreatedNotify())
	<-events
	return &bystander{client, prefix, lease.ID, events, make([]time.Duration, len(bystanderKinds))}, nil
}

func (b *bystander) request(ctx context.Context, kind string) (err error) {
	switch kind {
	case "renewal":
		_, err = b.client.KeepAliveOnce(ctx, b.lease)
	case "get":
		_, err = b.client.Get(ctx, b.prefix+"watched")
	case "watch":
		if _, err = b.client.Put(ctx, b.prefix+"watched", ""); err == nil {
			if response := <-b.events; len(response.Events) == 0 {
				err = errors.Join(errors.New("the watch has no event"), response.Err())
			}
		}
	case "txn":
		exists := clientv3.Compare(clientv3.Version(b.prefix+kind), ">", 0)
		_, err = b.client.Txn(ctx).If(exists).Then(clientv3.OpDelete(b.prefix + kind)).Else(clientv3.OpPut(b.prefix+kind, "")).Commit()
	default:
		valueBytes := map[string]int{"put 100": 100, "put 15k": 15_000, "put 20k": 20_000, "put 200k": 200_000}[kind]
		_, err = b.client.Put(ctx, b.prefix+kind, strings.Repeat("b", valueBytes))
	}
	return err
}

// run makes each request at least once, and until done is closed.
func (b *bystander) run(ctx context.Context, done <-chan struct{}) error {
	errs := make([]error, len(bystanderKinds))
	var group sync.WaitGroup
	for i, kind := range bystanderKinds {
		group.Go(func() {
			for isLast := false; !isLast && errs[i] == nil; {
				select {
				case <-done:
					isLast = true
				case <-time.After(500 * time.Millisecond):
				}
				began := time.Now()
				if err := b.request(ctx, kind); err != nil {
					errs[i] = fmt.Errorf("%s of %s: %w", kind, b.prefix, err)
				}
				b.worst[i] = max(b.worst[i], time.Since(began))
			}
		})
	}
	group.Wait()
	return errors.Join(errs...)
}

func (b *bystander) String() string {
	var parts []string
	for i, kind := range bystanderKinds {
		parts = append(parts, fmt.Sprintf("%s %d", kind, b.worst[i].Milliseconds()))
	}
	return b.prefix + " worst ms: " + strings.Join(parts, ", ")
}
