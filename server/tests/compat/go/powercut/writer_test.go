package powercut

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// promise says that a revision was reported as durable when the disks had received `position` operations.
type promise struct {
	position int
	revision int64
}

func promisedAt(promises []promise, c cut) (revision int64) {
	for _, p := range promises {
		if p.position <= c.position {
			revision = max(revision, p.revision)
		}
	}
	return revision
}

// history is what a writer has done.
type history struct {
	states   map[int64]state
	promises []promise
}

// write records a member's start, puts, deletes, compactions and checkpoints, a crash of its process, and a stop.
// There is one request at a time, so that each acknowledgement has an exact position in the log.
func write(t *testing.T, r *rig, c config, valueBytes func() int, flags ...string) history {
	now, hashes := state{Revision: 1}, map[string]uint32{}
	h := history{states: map[int64]state{1: now}}
	r.record(t, func() {
		m, _ := c.serve(t, flags...)
		for step := 1; step <= 120; step++ {
			key := fmt.Sprint("key", r.random.IntN(20))
			previous, exists := hashes[key]
			now.Revision++
			if exists && r.random.IntN(5) == 0 {
				_, err := m.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte(key)})
				require.NoError(t, err)
				delete(hashes, key)
			} else {
				value := randomBytes(r.random, valueBytes())
				_, err := m.put(t, key, value)
				require.NoError(t, err)
				hashes[key] = hashOf(key, value, now.Revision)
			}
			h.promises = append(h.promises, promise{position(t), now.Revision})
			now.Keys, now.Hash = len(hashes), now.Hash^previous^hashes[key]
			h.states[now.Revision] = now
			switch step {
			case 25, 50, 100:
				_, err := m.Compact(t.Context(), &pb.CompactionRequest{Revision: now.Revision})
				require.NoError(t, err)
				_, err = m.Defragment(t.Context(), &pb.DefragmentRequest{})
				require.NoError(t, err)
			case 52:
				// The checkpoint may still be running, so the next start can find files that are not durable.
				m.Kill()
				m, _ = c.serve(t, flags...)
			}
		}
		require.NoError(t, m.Stop())
	})
	return h
}

var errLost = errors.New("acknowledged writes are lost")

func (h history) check(t *testing.T, c config, at cut) error {
	m := c.start(t)
	found, err := m.await(t)
	if err != nil {
		return err
	}
	if promised := promisedAt(h.promises, at); found.Revision < promised {
		return fmt.Errorf("%w: the member has revision %d instead of %d", errLost, found.Revision, promised)
	}
	if expected := h.states[found.Revision]; found != expected {
		return fmt.Errorf("the member has %+v instead of %+v", found, expected)
	}
	_, err = m.put(t, "after", nil)
	return err
}

func TestWriter(t *testing.T) {
	survives := func(hasWALDir bool, leastBytes int) func(*testing.T, *rig) {
		return func(t *testing.T, r *rig) {
			c := onVolumes(t, r, hasWALDir)
			h := write(t, r, c, func() int { return leastBytes + 1<<r.random.IntN(16) })
			r.eachCut(t, 4**cuts, func(t *testing.T, at cut) { require.NoError(t, h.check(t, c, at)) })
		}
	}
	onEachFileSystem(t, "plain", survives(false, 0))
	onEachFileSystem(t, "wal_dir", survives(true, 0))
	// Each of these cuts has about 100 MB, so a short run leaves them out.
	if *cuts >= 10 {
		onEachFileSystem(t, "segments", survives(false, 900<<10))
	}
	onEachFileSystem(t, "control", func(t *testing.T, r *rig) {
		c := onVolumes(t, r, false)
		// With a durable directory, the loss is one of writes and not of the whole member.
		m, _ := c.serve(t)
		require.NoError(t, m.Stop())
		h := write(t, r, c, func() int { return 1 << r.random.IntN(16) }, "--unsafe-no-fsync")
		losses := 0
		r.eachCut(t, 3, func(t *testing.T, at cut) {
			err := h.check(t, c, at)
			t.Log("the check's result:", err)
			if errors.Is(err, errLost) {
				losses++
			}
		})
		require.Positive(t, losses, "the check did not notice --unsafe-no-fsync")
	})
}
