package loads

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"
)

type clients []*clientv3.Client

// load returns what every correct server must agree on.
type load func(context.Context, clients) (string, error)

var draws = []func(*rand.Rand, setting) (string, load){
	largePuts, compares, lists, resumingWatches, liveWatch, keptValues, nesting, conditionalPuts, burst,
}

func key(number int) string { return fmt.Sprintf("k/%038d", number) }

// each runs count calls at once, and returns their results in order, or one of their errors.
func (all clients) each(count int, call func(*clientv3.Client, int) (any, error)) (string, error) {
	results, errs := make([]any, count), make([]error, count)
	var group sync.WaitGroup
	for i := range count {
		group.Go(func() { results[i], errs[i] = call(all[i%len(all)], i) })
	}
	group.Wait()
	for _, err := range errs {
		if err != nil {
			return "", err
		}
	}
	return fmt.Sprint(results...), nil
}

// fill writes the keys in order, so that their revisions are in the same order on every server.
func (all clients) fill(ctx context.Context, keys, valueBytes int) (revision int64, err error) {
	step := min(128, max(1, mib/(valueBytes+64)))
	for first := 0; first < keys; first += step {
		var puts []clientv3.Op
		for i := first; i < min(first+step, keys); i++ {
			puts = append(puts, clientv3.OpPut(key(i), strings.Repeat("v", valueBytes)))
		}
		response, err := all[0].Txn(ctx).Then(puts...).Commit()
		if err != nil {
			return 0, err
		}
		revision = response.Header.Revision
	}
	return revision, nil
}

func digest(sum uint32, kvs ...*mvccpb.KeyValue) uint32 {
	for _, kv := range kvs {
		sum = crc32.Update(crc32.Update(sum, crc32.IEEETable, kv.Key), crc32.IEEETable, kv.Value)
	}
	return sum
}

func (all clients) contents(ctx context.Context) (string, error) {
	return all.each(1, func(client *clientv3.Client, _ int) (any, error) {
		response, err := client.Get(ctx, "k/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
		if err != nil {
			return nil, err
		}
		// The bystanders' writes make revisions differ, so the versions count the load's.
		var versions int64
		for _, kv := range response.Kvs {
			versions += kv.Version
		}
		return fmt.Sprint(versions, digest(0, response.Kvs...)), nil
	})
}

func largePuts(random *rand.Rand, s setting) (string, load) {
	valueBytes := pick(random, 20_000, 100_000, 900_000, s.RequestBytes-1000)
	count := min(600, pick(random, 16, 48)*mib/valueBytes)
	value := strings.Repeat("v", valueBytes)
	return fmt.Sprintf("%d puts of %d bytes", count, valueBytes), func(ctx context.Context, all clients) (string, error) {
		_, err := all.each(count, func(client *clientv3.Client, i int) (any, error) { return client.Put(ctx, key(i), value) })
		if err != nil {
			return "", err
		}
		return all.contents(ctx)
	}
}

// burst sends more than the budget over many idle connections at once. Some of them also keep a lease alive.
func burst(random *rand.Rand, _ setting) (string, load) {
	const count, leases = 3000, 4
	connections, valueBytes := pick(random, 50, 200, 500), pick(random, 40_000, 100_000)
	value := strings.Repeat("v", valueBytes)
	return fmt.Sprintf("%d puts of %d bytes over %d connections", count, valueBytes, connections), func(ctx context.Context, given clients) (string, error) {
		all := make(clients, connections)
		_, err := given.each(connections, func(client *clientv3.Client, i int) (_ any, err error) {
			if all[i], err = clientv3.New(clientv3.Config{Endpoints: client.Endpoints(), Logger: zap.NewNop()}); err != nil {
				return nil, err
			}
			context.AfterFunc(ctx, func() { _ = all[i].Close() })
			return all[i].Get(ctx, "ready")
		})
		if err == nil {
			_, err = all.each(leases, func(client *clientv3.Client, i int) (any, error) {
				lease, err := client.Grant(ctx, 30)
				if err != nil {
					return nil, err
				}
				if _, err := client.KeepAlive(ctx, lease.ID); err != nil {
					return nil, err
				}
				return client.Put(ctx, key(count+i), "", clientv3.WithLease(lease.ID))
			})
		}
		if err == nil {
			_, err = all.each(count, func(client *clientv3.Client, i int) (any, error) { return client.Put(ctx, key(i), value) })
		}
		if err != nil {
			return "", err
		}
		return all.contents(ctx)
	}
}

func compares(random *rand.Rand, s setting) (string, load) {
	const keys = 24_000
	singles, ranges := pick(random, s.TxnOps-2, s.TxnOps/2), pick(random, 0, 1, 2)
	return fmt.Sprintf("%d compares of keys and %d of ranges", singles, ranges), func(ctx context.Context, all clients) (string, error) {
		if _, err := all.fill(ctx, keys, 30); err != nil {
			return "", err
		}
		var conditions []clientv3.Cmp
		for i := range singles {
			conditions = append(conditions, clientv3.Compare(clientv3.Value(key(i)), "!=", strings.Repeat("w", 30)))
		}
		for range ranges {
			conditions = append(conditions, clientv3.Compare(clientv3.Version("k/"), "=", 1).WithPrefix())
		}
		// The first transaction makes the compares of the others fail.
		won, err := all.each(4, func(client *clientv3.Client, _ int) (any, error) {
			response, err := client.Txn(ctx).If(conditions...).Then(clientv3.OpPut(key(singles-1), strings.Repeat("w", 30))).Commit()
			return err == nil && response.Succeeded, err
		})
		return fmt.Sprint(strings.Count(won, "true"), " succeeded"), err
	}
}

func lists(random *rand.Rand, _ setting) (string, load) {
	keys, valueBytes, readers := pick(random, 5000, 40_000), pick(random, 8, 300), pick(random, 2, 12)
	target, limit := pick(random, clientv3.SortByKey, clientv3.SortByModRevision, clientv3.SortByValue), pick[int64](random, 0, 0, 1000)
	description := fmt.Sprintf("%d lists of %d keys of %d bytes by target %d with limit %d", readers, keys, valueBytes, target, limit)
	return description, func(ctx context.Context, all clients) (string, error) {
		revision, err := all.fill(ctx, keys, valueBytes)
		if err == nil {
			_, err = all[0].Compact(ctx, revision, clientv3.WithCompactPhysical())
		}
		if err != nil {
			return "", err
		}
		list := clientv3.OpGet("k/", clientv3.WithPrefix(), clientv3.WithSort(target, clientv3.SortDescend), clientv3.WithLimit(limit))
		return all.each(readers, func(client *clientv3.Client, i int) (any, error) {
			ops := []clientv3.Op{list, clientv3.OpPut("other", "")}
			response, err := client.Txn(ctx).Then(ops[:1+i%2]...).Commit()
			if err != nil {
				return nil, err
			}
			found := response.Responses[0].GetResponseRange()
			// The order of ties is unspecified, and all values are equal.
			first := map[clientv3.SortTarget]any{clientv3.SortByKey: digest(0, found.Kvs...), clientv3.SortByModRevision: found.Kvs[0].ModRevision - revision}
			return fmt.Sprint(len(found.Kvs), found.Count, found.More, first[target]), nil
		})
	}
}

func resumingWatches(random *rand.Rand, _ setting) (string, load) {
	watches, events, pause := pick(random, 20, 600), pick(random, 1, 400), pick(random, 0, 2*time.Second)
	valueBytes := pick(random, 40_000, 200_000) / events
	description := fmt.Sprintf("%d watches resume over %d events of %d bytes, and are read after %v", watches, events, valueBytes, pause)
	return description, func(ctx context.Context, all clients) (string, error) {
		if _, err := all.fill(ctx, events, valueBytes); err != nil {
			return "", err
		}
		return all.each(watches, func(client *clientv3.Client, i int) (any, error) {
			// Watches with different metadata get different streams.
			responses := client.Watch(metadata.AppendToOutgoingContext(ctx, "stream", fmt.Sprint(i)), "k/", clientv3.WithPrefix(), clientv3.WithRev(2))
			time.Sleep(pause)
			sum, left := uint32(0), events
			for response := range responses {
				for _, event := range response.Events {
					sum = digest(sum, event.Kv)
				}
				if left -= len(response.Events); left <= 0 || response.Err() != nil {
					return sum, response.Err()
				}
			}
			return nil, errors.New("the watch ended")
		})
	}
}

// liveWatch compares the boundaries of responses. It writes too little for a watcher to fall behind.
func liveWatch(random *rand.Rand, _ setting) (string, load) {
	writers, keysPerWrite, valueBytes := pick(random, 2, 4), pick(random, 1, 3), pick(random, 10, 2000)
	const writes = 15
	description := fmt.Sprintf("a watch of %d writers of %d keys of %d bytes", writers, keysPerWrite, valueBytes)
	return description, func(ctx context.Context, all clients) (string, error) {
		responses := all[0].Watch(ctx, "k/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		<-responses
		_, err := all.each(writers, func(client *clientv3.Client, _ int) (_ any, err error) {
			var puts []clientv3.Op
			for i := range keysPerWrite {
				puts = append(puts, clientv3.OpPut(key(i), strings.Repeat("v", valueBytes)))
			}
			for i := 0; i < writes && err == nil; i++ {
				_, err = client.Txn(ctx).Then(puts...).Commit()
			}
			return nil, err
		})
		var boundaries []any
		for left := writers * writes * keysPerWrite; left > 0 && err == nil; {
			response := <-responses
			left, err = left-len(response.Events), errors.Join(response.Err(), ctx.Err())
			boundaries = append(boundaries, len(response.Events))
			for _, event := range response.Events {
				boundaries = append(boundaries, response.Header.Revision-event.Kv.ModRevision)
			}
		}
		return fmt.Sprint(boundaries...), err
	}
}

func keptValues(random *rand.Rand, _ setting) (string, load) {
	keys, valueBytes := pick(random, 8, 40), pick(random, 100_000, 1_000_000)
	return fmt.Sprintf("%d puts that keep values of %d bytes", keys, valueBytes), func(ctx context.Context, all clients) (string, error) {
		_, err := all.fill(ctx, keys, valueBytes)
		if err == nil {
			_, err = all.each(keys, func(client *clientv3.Client, i int) (any, error) {
				return client.Put(ctx, key(i), "", clientv3.WithIgnoreValue())
			})
		}
		if err != nil {
			return "", err
		}
		return all.contents(ctx)
	}
}

func nesting(random *rand.Rand, _ setting) (string, load) {
	depth := pick(random, 60, 127)
	return fmt.Sprintf("a transaction nested %d levels deep", depth), func(ctx context.Context, all clients) (string, error) {
		op := clientv3.OpPut(key(0), "")
		for range depth {
			op = clientv3.OpTxn(nil, []clientv3.Op{op}, nil)
		}
		if _, err := all[0].Do(ctx, op); err != nil {
			return "", err
		}
		return all.contents(ctx)
	}
}

// conditionalPuts is one transaction of thousands of nested ones, most of which fail.
func conditionalPuts(random *rand.Rand, _ setting) (string, load) {
	const width = 60
	period := pick(random, 3, 50)
	return fmt.Sprintf("%d nested transactions, of which one in %d succeeds", width*width, period), func(ctx context.Context, all clients) (string, error) {
		if _, err := all.fill(ctx, width*width, 10); err != nil {
			return "", err
		}
		var puts, groups []clientv3.Op
		for i := range width * width {
			condition := clientv3.Compare(clientv3.Version(key(i)), ">", i%period)
			puts = append(puts, clientv3.OpTxn([]clientv3.Cmp{condition}, []clientv3.Op{clientv3.OpPut(key(i), "")}, []clientv3.Op{clientv3.OpGet(key(i))}))
		}
		for group := range slices.Chunk(puts, width) {
			groups = append(groups, clientv3.OpTxn(nil, group, nil))
		}
		response, err := all[0].Txn(ctx).Then(groups...).Commit()
		if err != nil {
			return "", err
		}
		var results []any
		for _, group := range response.Responses {
			for _, put := range group.GetResponseTxn().Responses {
				results = append(results, put.GetResponseTxn().Succeeded, digest(0, put.GetResponseTxn().Responses[0].GetResponseRange().GetKvs()...))
			}
		}
		return fmt.Sprint(results...), nil
	}
}
