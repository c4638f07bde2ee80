package powercut

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"detcd/clients/launch"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// change is a command that gives a member's directory a new state.
type change struct {
	member  config
	command []string
	// old is zero if the member had no directory, or could not serve it.
	old, new state
	// isBumped means that the revision must be higher than in either state.
	isBumped bool
	// keepsOld means that the old directory must stay somewhere in the data directory.
	keepsOld bool
	// mayRefuseRerun allows the command to fail if the member already has the new state.
	mayRefuseRerun bool
	// oldPeer is needed for a quorum in the old state, and newPeer runs throughout. Both are stopped, and optional.
	oldPeer, newPeer *config
	// verify is an optional check of the complete result.
	verify func(*testing.T)
}

func (c change) isNew(found state) bool {
	if c.isBumped {
		return found.hasKeysOf(c.new) && found.Revision > max(c.old.Revision, c.new.Revision)
	}
	return found == c.new
}

// hasOld returns whether the log in a data directory ends where the old state does.
func (c change) hasOld(dir string) bool {
	report, _ := run(command("recover", "check", "--", "--data-dir", dir)...)
	return regexp.MustCompile(fmt.Sprintf(`revision %d\b`, c.old.Revision)).MatchString(report)
}

// copied lets each cut meet a peer as the command left it, and not as the previous cut did.
func (c config) copied(t *testing.T) config {
	original := c.dir
	c.dir = inMemory(t, c.number).dir
	must(t, "cp", "-a", original, c.dir)
	return c
}

// observe starts the member, which must serve the old state, the new one or nothing. It returns whether it is the new one.
func (c change) observe(t *testing.T) bool {
	if c.oldPeer != nil && c.hasOld(c.member.dir) {
		defer c.oldPeer.copied(t).start(t).Kill()
	}
	m := c.member.start(t)
	defer m.Kill()
	found, err := m.await(t)
	if err != nil {
		t.Log("nothing is served:", err)
		// Only a damaged or refused member has a reason to serve nothing.
		if status.Code(err) != codes.DataLoss {
			require.ErrorIs(t, err, launch.ErrExited)
		}
		return false
	}
	require.True(t, found == c.old || c.isNew(found), "the member serves %+v, but the old state is %+v and the new one %+v", found, c.old, c.new)
	return c.isNew(found)
}

func (c change) requireComplete(t *testing.T) {
	assert.Empty(t, must(t, "find", "-L", c.member.dir+"/member", "!", "-uid", user, "-o", "!", "-gid", user), "these files have the wrong owner")
	if c.verify != nil {
		c.verify(t)
	}
	if c.keepsOld {
		dirs := must(t, "find", c.member.dir, "-mindepth", "2", "-name", "member", "-printf", "%h\n")
		require.True(t, slices.ContainsFunc(strings.Fields(dirs), c.hasOld), "the old data is gone")
	}
	m, found := c.member.serve(t)
	defer m.Kill()
	require.True(t, c.isNew(found), "the member serves %+v instead of %+v", found, c.new)
	_, err := m.put(t, "after", nil)
	require.NoError(t, err)
}

func (c change) checkCuts(t *testing.T, r *rig) {
	r.eachCut(t, *cuts, func(t *testing.T, at cut) {
		if c.newPeer != nil {
			c.newPeer.copied(t).serve(t)
		}
		if at.position == len(r.log) {
			c.requireComplete(t)
			return
		}
		// No command can prevent an empty cluster before it has made its first file durable. Only `old` tells that from a loss.
		entries, _ := os.ReadDir(c.member.dir)
		isUntouched := len(entries) == 0 && c.old == state{}
		isNew := !isUntouched && c.observe(t)
		// The rerun must work whether or not a start came first. A peer would remember that start.
		if at.seed%2 == 0 && c.newPeer == nil {
			r.mountCut(t, at)
		}
		if _, err := run(c.command...); !isNew || !c.mayRefuseRerun {
			require.NoError(t, err, "the rerun does not finish")
		}
		c.requireComplete(t)
	})
}

func (c change) test(t *testing.T, r *rig) {
	r.record(t, func() { must(t, c.command...) })
	c.checkCuts(t, r)
}

// populate leaves a stopped member with two checkpoints.
func populate(t *testing.T, r *rig, c config) (last state) {
	for _, prefix := range []string{"first", "second"} {
		m, _ := c.serve(t)
		last = m.load(t, r.random, prefix, 15)
		require.NoError(t, m.Stop())
	}
	return last
}

// pair leaves two stopped members of one cluster. The second has everything that the first has.
func pair(t *testing.T, r *rig, first config) (config, config, state) {
	second := inMemory(t, 1)
	first.isPaired, second.isPaired = true, true
	peer := second.start(t)
	m, _ := first.serve(t)
	last := m.load(t, r.random, "key", 30)
	peer.load(t, r.random, "", 0)
	require.NoError(t, m.Stop())
	require.NoError(t, peer.Stop())
	return first, second, last
}

// backups has one state in each form. Its member keeps running.
type backups struct {
	member                  config
	state                   state
	file, archive, identity string
}

func newBackups(t *testing.T) backups {
	dir, random := filepath.Dir(inMemory(t, 0).dir), rand.New(rand.NewPCG(*seed, 0))
	b := backups{member: inMemory(t, 2), file: dir + "/backup.db", archive: dir + "/archive", identity: dir + "/key"}
	m, _ := b.member.serve(t)
	m.load(t, random, "snapshot", 30)
	publicKey := regexp.MustCompile(`age1\w+`).FindString(must(t, command("backup", "keygen", b.identity)...))
	archiver := startArchiver(t, b.member, b.archive, "--encrypt-to", publicKey)
	awaitArchived(t, archiver, 1)
	b.state = m.load(t, random, "changes", 10)
	awaitArchived(t, archiver, b.state.Revision)
	require.NoError(t, archiver.Stop())
	must(t, b.save(b.file)...)
	must(t, "chown", user, b.file)
	return b
}

func (b backups) save(file string) []string {
	return command("ctl", "--endpoints", b.member.address(), "snapshot", "save", file)
}

func (b backups) archiveFlags() []string {
	return []string{"--archive", b.archive, "--identity", b.identity}
}

// restored returns the state in a backup.
func restored(t *testing.T, source ...string) state {
	c := inMemory(t, 3)
	must(t, c.restore(source...)...)
	m, found := c.serve(t)
	m.Kill()
	return found
}

func TestRestore(t *testing.T) {
	b := newBackups(t)
	restores := func(hasWALDir bool, source ...string) func(*testing.T, *rig) {
		return func(t *testing.T, r *rig) {
			c := onVolumes(t, r, hasWALDir)
			change{member: c, command: c.restore(source...), new: b.state, mayRefuseRerun: true}.test(t, r)
		}
	}
	onEachFileSystem(t, "file", restores(false, b.file))
	onEachFileSystem(t, "file_wal_dir", restores(true, b.file))
	onEachFileSystem(t, "archive", restores(false, b.archiveFlags()...))
	// What root leaves behind is unreadable for the member, which could hide that it would found an empty cluster.
	onEachFileSystem(t, "as_user", func(t *testing.T, r *rig) {
		c := onVolumes(t, r, false)
		change{member: c, command: asUser(c.restore(b.file)), new: b.state, mayRefuseRerun: true}.test(t, r)
	})
}

func TestRecover(t *testing.T) {
	b := newBackups(t)
	onEachFileSystem(t, "restore_new_disk", func(t *testing.T, r *rig) {
		c := onVolumes(t, r, false)
		must(t, "install", "-d", "-o", user, "-g", user, "-m", "700", c.dir)
		change{member: c, command: c.recover(append([]string{"restore"}, b.archiveFlags()...)...), new: b.state, isBumped: true}.test(t, r)
	})
	onEachFileSystem(t, "restore_as_user", func(t *testing.T, r *rig) {
		c := onVolumes(t, r, false)
		change{member: c, command: asUser(c.recover("restore", b.file)), new: b.state, isBumped: true}.test(t, r)
	})
	for _, layout := range layouts {
		onEachFileSystem(t, "restore"+layout.suffix, func(t *testing.T, r *rig) {
			c := onVolumes(t, r, layout.hasWALDir)
			old := populate(t, r, c)
			change{member: c, command: c.recover("restore", b.file), old: old, new: b.state, isBumped: true, keepsOld: true}.test(t, r)
		})
		onEachFileSystem(t, "quorum"+layout.suffix, func(t *testing.T, r *rig) {
			c, lost, old := pair(t, r, onVolumes(t, r, layout.hasWALDir))
			change{member: c, command: c.recover("quorum"), old: old, new: old, isBumped: true, keepsOld: true, oldPeer: &lost}.test(t, r)
		})
		onEachFileSystem(t, "join"+layout.suffix, func(t *testing.T, r *rig) { testJoin(t, r, layout.hasWALDir, false) })
	}
	onEachFileSystem(t, "join_new_disk", func(t *testing.T, r *rig) { testJoin(t, r, false, true) })
}

// testJoin adds a member to a cluster that has continued without it.
func testJoin(t *testing.T, r *rig, hasWALDir, isDiskNew bool) {
	c, survivor, old := pair(t, r, onVolumes(t, r, hasWALDir))
	if isDiskNew {
		must(t, "find", c.dir, "-mindepth", "1", "-delete")
		old = state{}
	}
	must(t, survivor.recover("quorum")...)
	peer, _ := survivor.serve(t)
	later := peer.load(t, r.random, "later", 5)
	join := change{member: c, command: c.recover("join"), old: old, new: later, keepsOld: !isDiskNew, newPeer: &survivor}
	r.record(t, func() { must(t, join.command...) })
	require.NoError(t, peer.Stop())
	join.checkCuts(t, r)
}

func TestSalvage(t *testing.T) {
	// damaged leaves a stopped member with one corrupt value, and an archive. It returns the states without and with that key.
	damaged := func(t *testing.T, r *rig, c config, archive string) (rest, all state) {
		// A restored member has no second copy of a value in its WAL.
		source, file := inMemory(t, 2), t.TempDir()+"/backup.db"
		m, _ := source.serve(t)
		rest, value := m.load(t, r.random, "key", 30), randomBytes(r.random, 1000)
		_, err := m.put(t, "lost", value)
		require.NoError(t, err)
		must(t, backups{member: source}.save(file)...)
		m.Kill()
		must(t, c.restore(file)...)
		m, all = c.serve(t)
		archiver := startArchiver(t, c, archive)
		awaitArchived(t, archiver, all.Revision)
		require.NoError(t, archiver.Stop())
		require.NoError(t, m.Stop())
		paths, err := filepath.Glob(c.dir + "/member/values/*.val")
		require.NoError(t, err)
		for _, path := range paths {
			data, err := os.ReadFile(path)
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(path, bytes.ReplaceAll(data, value[:100], zeros[:100]), 0))
		}
		_, err = run(c.recover("check")...)
		require.ErrorContains(t, err, "unreadable")
		return rest, all
	}
	onEachFileSystem(t, "alone", func(t *testing.T, r *rig) {
		c := onVolumes(t, r, false)
		rest, _ := damaged(t, r, c, t.TempDir())
		change{member: c, command: command("util", "salvage", "--data-dir", c.dir), new: rest, isBumped: true}.test(t, r)
	})
	onEachFileSystem(t, "archive", func(t *testing.T, r *rig) {
		c, archive := onVolumes(t, r, false), t.TempDir()
		_, all := damaged(t, r, c, archive)
		change{member: c, command: command("util", "salvage", "--data-dir", c.dir, "--archive", archive), new: all}.test(t, r)
	})
}

func TestConvert(t *testing.T) {
	// Format 3 is written like format 4.
	for _, format := range []string{"4", "2", "1"} {
		onEachFileSystem(t, "format_"+format, func(t *testing.T, r *rig) {
			c := onVolumes(t, r, false)
			same := populate(t, r, c)
			change{
				member: c, command: command("convert", "--data-dir", c.dir, "--to-format", format), old: same, new: same,
				verify: func(t *testing.T) { must(t, "grep", "-x", "format "+format, c.dir+"/member/meta") },
			}.test(t, r)
		})
	}
}

func TestBackupFile(t *testing.T) {
	b, file := newBackups(t), volume(0)+"/backup.db"
	writes := func(t *testing.T, r *rig, arguments []string, mayRefuseRerun bool) {
		old, _ := os.ReadFile(file)
		r.record(t, func() { must(t, arguments...) })
		r.eachCut(t, *cuts, func(t *testing.T, at cut) {
			if at.position < len(r.log) {
				found, err := os.ReadFile(file)
				isOld := os.IsNotExist(err) == (old == nil) && bytes.Equal(found, old)
				if !isOld {
					require.Equal(t, b.state, restored(t, file))
				}
				if _, err := run(arguments...); isOld || !mayRefuseRerun {
					require.NoError(t, err, "the rerun does not finish")
				}
			}
			require.Equal(t, b.state, restored(t, file))
		})
	}
	onEachFileSystem(t, "save", func(t *testing.T, r *rig) { writes(t, r, b.save(file), false) })
	onEachFileSystem(t, "save_again", func(t *testing.T, r *rig) {
		require.NoError(t, os.WriteFile(file, randomBytes(r.random, 100_000), 0o600))
		writes(t, r, b.save(file), false)
	})
	onEachFileSystem(t, "export", func(t *testing.T, r *rig) {
		writes(t, r, append(command("backup", "export", file), b.archiveFlags()...), true)
	})
}

const metricsAddress = "127.0.0.1:2600"

func startArchiver(t *testing.T, from config, archive string, flags ...string) *launch.Process {
	return spawn(t, slices.Concat(command("backup", "--from", from.address(), "--archive", archive, "--interval", "100ms",
		"--listen-metrics-address", metricsAddress), flags)...)
}

var archivedRevision = regexp.MustCompile(`(?m)^detcd_backup_revision (\d+)$`)

// awaitArchived waits until the archiver reports that a restore would reach this revision.
func awaitArchived(t *testing.T, archiver *launch.Process, revision int64) {
	client := http.Client{Timeout: patience}
	require.NoError(t, archiver.Await(patience, func() bool {
		response, err := client.Get("http://" + metricsAddress + "/metrics")
		if err != nil {
			return false
		}
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		match := archivedRevision.FindSubmatch(text)
		if match == nil {
			return false
		}
		reported, _ := strconv.ParseInt(string(match[1]), 10, 64)
		return reported >= revision
	}), "revision %d is not archived", revision)
}

func TestArchiver(t *testing.T) {
	onEachFileSystem(t, "directory", func(t *testing.T, r *rig) {
		source, archive := inMemory(t, 2), volume(0)+"/new/archive"
		// Snapshots are taken and expire during the recording.
		flags := []string{"--snapshot-interval", "1s", "--retention-count", "1"}
		m, last := source.serve(t)
		var promises []promise
		r.record(t, func() {
			archiver := startArchiver(t, source, archive, flags...)
			for round := range 10 {
				last = m.load(t, r.random, fmt.Sprint("round", round%3), 3)
				awaitArchived(t, archiver, last.Revision)
				promises = append(promises, promise{position(t), last.Revision})
				time.Sleep(200 * time.Millisecond)
			}
			require.NoError(t, archiver.Stop())
		})
		r.eachCut(t, 2**cuts, func(t *testing.T, at cut) {
			_, err := run(command("backup", "verify", "--archive", archive)...)
			if promised := promisedAt(promises, at); err == nil || promised > 0 {
				require.NoError(t, err)
				found := restored(t, "--archive", archive)
				require.GreaterOrEqual(t, found.Revision, promised)
				expected, err := m.read(t, found.Revision)
				require.NoError(t, err)
				require.True(t, found.hasKeysOf(expected), "the archive has %+v, but the member had %+v", found, expected)
			}
			last = m.load(t, r.random, "after", 1)
			archiver := startArchiver(t, source, archive, flags...)
			awaitArchived(t, archiver, last.Revision)
			require.NoError(t, archiver.Stop())
			must(t, command("backup", "verify", "--archive", archive)...)
			require.Equal(t, last, restored(t, "--archive", archive))
		})
	})
}
