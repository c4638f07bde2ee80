package powercut

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sys/unix"
)

// fill takes all blocks of the volumes, and then the room for empty files.
func (r *rig) fill(t *testing.T) {
	for _, mounted := range r.mounted {
		dir := filepath.Join(mounted, "filler")
		require.NoError(t, os.MkdirAll(dir, 0o700))
		file, err := os.OpenFile(dir+"/large", os.O_CREATE|os.O_WRONLY, 0o600)
		require.NoError(t, err)
		// A file system releases what it had set aside for pending writes once they are done, so one round is not enough.
		for range 3 {
			require.NoError(t, unix.Syncfs(int(file.Fd())))
			for size := int64(diskBytes); size >= blockBytes; {
				end, err := file.Seek(0, unix.SEEK_END)
				require.NoError(t, err)
				if err := syscall.Fallocate(int(file.Fd()), 0, end, size); err != nil {
					require.ErrorIs(t, err, syscall.ENOSPC)
					size /= 4
				}
			}
		}
		require.NoError(t, file.Close())
		// Only XFS takes inodes from the same space as data. The others would accept many thousands.
		for range 500 {
			if file, err = os.CreateTemp(dir, ""); err != nil {
				require.ErrorIs(t, err, syscall.ENOSPC)
				break
			}
			require.NoError(t, file.Close())
		}
	}
}

// TestFullVolume follows docs/maintenance.md, "Full disk".
func TestFullVolume(t *testing.T) {
	// With large values, the WAL has the two segments that the manual requires for a delete to help: the second begins at about
	// 65 MiB, and the checkpoint at 80 MiB removes the first. With small values, the segment and the write buffer still have room
	// when the volume fills up, so the member accepts further puts.
	const values, small, large = 72, 256 << 10, 1 << 20
	// full returns a member that rejects puts because something else has filled its volumes, and that has restarted after each end.
	full := func(t *testing.T, r *rig, c config, valueBytes int, ends ...func(member)) member {
		m, expected := c.serve(t)
		put := func() error {
			key, value := fmt.Sprint("key", expected.Keys), randomBytes(r.random, valueBytes)
			revision, err := m.put(t, key, value)
			if err == nil {
				expected = state{revision, expected.Keys + 1, expected.Hash ^ hashOf(key, value, revision)}
			}
			return err
		}
		for range values {
			require.NoError(t, put())
		}
		r.fill(t)
		var err error
		for err == nil {
			require.Less(t, expected.Keys*valueBytes, diskBytes/4, "the volume is not full")
			err = put()
		}
		t.Logf("%d puts succeeded on the full volume", expected.Keys-values)
		require.ErrorIs(t, err, rpctypes.ErrGRPCNoSpace)
		found, err := m.await(t)
		require.NoError(t, err)
		require.Equal(t, expected, found)
		for _, end := range ends {
			end(m)
			r.fill(t)
			m, found = c.serve(t)
			require.Equal(t, expected, found)
		}
		return m
	}
	// resumes requires that the member accepts more than a write buffer holds, and keeps it.
	resumes := func(t *testing.T, r *rig, c config, m member) {
		var err error
		for i := range 20 {
			_ = m.Await(patience, func() bool {
				_, err = m.put(t, fmt.Sprint("after", i), randomBytes(r.random, large))
				return !errors.Is(err, rpctypes.ErrGRPCNoSpace)
			})
			require.NoError(t, err, "put %d after the remedy", i)
		}
		expected := m.load(t, r.random, "", 0)
		require.NoError(t, m.Stop())
		_, found := c.serve(t)
		require.Equal(t, expected, found)
	}
	for _, layout := range layouts {
		onEachFileSystem(t, "delete"+layout.suffix, func(t *testing.T, r *rig) {
			c := onVolumes(t, r, layout.hasWALDir)
			m := full(t, r, c, large, member.Kill)
			segments, err := filepath.Glob(c.dir + "/member/wal/*.wal")
			require.NoError(t, err)
			require.Len(t, segments, 2)
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			deleted, err := m.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
			require.NoError(t, err)
			_, err = m.Compact(ctx, &pb.CompactionRequest{Revision: deleted.Header.Revision})
			require.NoError(t, err)
			resumes(t, r, c, m)
		})
	}
	onEachFileSystem(t, "free", func(t *testing.T, r *rig) {
		c := onVolumes(t, r, false)
		m := full(t, r, c, small, func(m member) { require.NoError(t, m.Stop()) })
		require.NoError(t, os.RemoveAll(volume(0)+"/filler"))
		resumes(t, r, c, m)
	})
	// A program that has filled a volume usually goes on, and takes whatever one start has released.
	onEachFileSystem(t, "restarts", func(t *testing.T, r *rig) {
		full(t, r, onVolumes(t, r, false), small, member.Kill, member.Kill, member.Kill)
	})
	// A member with little data keeps no reserve.
	onEachFileSystem(t, "no_reserve", func(t *testing.T, r *rig) {
		c := onVolumes(t, r, false)
		m, _ := c.serve(t)
		expected := m.load(t, r.random, "key", 2)
		for range 5 {
			m.Kill()
			r.fill(t)
			var found state
			m, found = c.serve(t)
			require.Equal(t, expected, found)
		}
	})
}

// TestInspection requires the same report from a full or read-only volume as from a writable one, and no change to any file.
func TestInspection(t *testing.T) {
	for _, layout := range layouts {
		onEachFileSystem(t, "killed"+layout.suffix, func(t *testing.T, r *rig) {
			c := onVolumes(t, r, layout.hasWALDir)
			m, _ := c.serve(t)
			m.load(t, r.random, "checkpoint", 20)
			require.NoError(t, m.Stop())
			// A start would write to a WAL that was not closed.
			m, _ = c.serve(t)
			last := m.load(t, r.random, "wal", 20)
			m.Kill()
			inspect := func() string {
				before := r.list(t)
				report := must(t, c.recover("check")...) + "\n" + must(t, command("util", "salvage", "--dry-run", "--data-dir", c.dir)...)
				assert.Equal(t, before, r.list(t))
				return report
			}
			expected := inspect()
			require.Regexp(t, fmt.Sprintf(`revision %d\b`, last.Revision), expected)
			r.fill(t)
			require.Equal(t, expected, inspect(), "on a full volume")
			for _, mounted := range r.mounted {
				require.NoError(t, syscall.Mount("", mounted, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
			}
			require.Equal(t, expected, inspect(), "on a read-only volume")
		})
	}
}
