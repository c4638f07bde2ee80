package powercut

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

type fileSystem struct {
	name string
	mkfs []string
}

// Without lazy initialization, ext4 writes nothing by itself. No blocks are reserved, so that it is as full for root as for others.
var fileSystems = []fileSystem{
	{"ext4", []string{"mkfs.ext4", "-qF", "-b4096", "-m0", "-Ohas_journal", "-Elazy_itable_init=0,lazy_journal_init=0"}},
	{"xfs", []string{"mkfs.xfs", "-qf", "-ssize=4096"}},
	{"btrfs", []string{"mkfs.btrfs", "-qf"}},
}

// image maps offsets to blocks.
type image map[int64][]byte

var zeros = make([]byte, blockBytes)

func loadImage(t *testing.T, path string) image {
	file, err := os.Open(path)
	require.NoError(t, err)
	defer file.Close()
	blocks, block := image{}, make([]byte, blockBytes)
	for offset := int64(0); ; offset += blockBytes {
		if offset, err = file.Seek(offset, unix.SEEK_DATA); err != nil {
			require.ErrorIs(t, err, syscall.ENXIO)
			return blocks
		}
		_, err = file.ReadAt(block, offset)
		require.NoError(t, err)
		if !bytes.Equal(block, zeros) {
			blocks[offset] = bytes.Clone(block)
		}
	}
}

func (blocks image) save(t *testing.T, path string) {
	file, err := os.Create(path)
	require.NoError(t, err)
	defer file.Close()
	require.NoError(t, file.Truncate(diskBytes))
	for offset, block := range blocks {
		if !bytes.Equal(block, zeros) {
			_, err = file.WriteAt(block, offset)
			require.NoError(t, err)
		}
	}
}

// rig has the volumes of one case. They are always mounted at volume(N), because a data directory stores the path of its WAL.
type rig struct {
	system  fileSystem
	random  *rand.Rand
	mounted []string
	// The disks when the recording began, and what happened to them then.
	before []image
	log    []operation
}

func volume(number int) string { return at(fmt.Sprint("volume", number)) }

func newRig(t *testing.T, system fileSystem, random *rand.Rand) *rig {
	r := &rig{system: system, random: random}
	r.cleanUpAfter(t)
	r.addVolume(t)
	return r
}

// cleanUpAfter must precede the test's processes, because cleanups run in reverse order.
func (r *rig) cleanUpAfter(t *testing.T) {
	t.Cleanup(func() {
		defer r.unmount(t)
		if t.Failed() && len(r.mounted) > 0 {
			t.Log(r.list(t))
		}
	})
}

var skipped = map[string]bool{}

// addVolume mounts an empty volume. Its directory detcd/ belongs to the member's user, like the package's /var/lib/detcd.
func (r *rig) addVolume(t *testing.T) {
	skip := func(err error) {
		if !skipped[r.system.name] {
			skipped[r.system.name] = true
			reportSkip(fmt.Sprintf("%s: %v", r.system.name, err))
		}
		t.Skip(err)
	}
	if _, err := exec.LookPath(r.system.mkfs[0]); err != nil {
		skip(err)
	}
	number := len(r.mounted)
	image{}.save(t, imagePath(number))
	must(t, append(r.system.mkfs, imagePath(number))...)
	err := r.mount(t, imagePath(number))
	if err == syscall.ENODEV {
		skip(fmt.Errorf("the kernel lacks it: %w", err))
	}
	require.NoError(t, err)
	must(t, "install", "-d", "-o", user, "-g", user, volume(number)+"/detcd")
}

func (r *rig) mount(t *testing.T, file string) error {
	target := volume(len(r.mounted))
	require.NoError(t, os.MkdirAll(target, 0o755))
	device := must(t, "losetup", "--find", "--show", "--sector-size", fmt.Sprint(blockBytes), file)
	// A device that is in use is detached with its last mount, so none is left even if this process is killed.
	defer must(t, "losetup", "--detach", device)
	err := syscall.Mount(device, target, r.system.name, 0, "")
	if err == nil {
		r.mounted = append(r.mounted, target)
	}
	return err
}

func (r *rig) unmount(t *testing.T) {
	for _, target := range r.mounted {
		require.NoError(t, syscall.Unmount(target, 0))
	}
	r.mounted = nil
}

// record makes the volumes durable, and logs what the action does to their disks. The action must leave no process on them.
func (r *rig) record(t *testing.T, action func()) {
	count := len(r.mounted)
	r.unmount(t)
	require.NoError(t, os.Truncate(at("log"), 0))
	for number := range count {
		r.before = append(r.before, loadImage(t, imagePath(number)))
		require.NoError(t, r.mount(t, at("fuse", fmt.Sprint(number))))
	}
	action()
	end := position(t)
	r.unmount(t)
	log, err := readLog()
	require.NoError(t, err)
	r.log = log[:end]
}

// position returns the number of operations that the disks have received.
func position(t *testing.T) int {
	info, err := os.Stat(at("log"))
	require.NoError(t, err)
	return int(info.Size() / recordBytes)
}

// cut is a power failure after the first `position` operations. Each block that was not flushed survives with a chance of `percent`.
type cut struct {
	position, percent int
	seed              uint64
}

// eachCut checks up to `count` cuts during the recording, and then two at its end. Each subtest begins with its cut mounted.
func (r *rig) eachCut(t *testing.T, count int, check func(*testing.T, cut)) {
	// A cut just before a flush can leave any state that a cut since the previous flush can, and more has been promised by then.
	var during []cut
	var isDirty [disks]bool
	for position, op := range r.log {
		if op.offset == flushOffset && isDirty[op.disk] {
			for _, percent := range []int{0, 50, 90} {
				during = append(during, cut{position, percent, r.random.Uint64()})
			}
		}
		isDirty[op.disk] = op.offset != flushOffset
	}
	// One from each of `count` equal parts, so that a few cuts are spread over the whole run.
	var chosen []cut
	count = min(count, len(during))
	for part := range count {
		first, end := part*len(during)/count, (part+1)*len(during)/count
		chosen = append(chosen, during[first+r.random.IntN(end-first)])
	}
	chosen = append(chosen, cut{len(r.log), 0, r.random.Uint64()}, cut{len(r.log), 50, r.random.Uint64()})
	t.Logf("%d cuts of %d, in %d operations", len(chosen), len(during)+2, len(r.log))
	for _, c := range chosen {
		t.Run(fmt.Sprintf("at_%d_keeping_%d%%", c.position, c.percent), func(t *testing.T) {
			r.cleanUpAfter(t)
			r.mountCut(t, c)
			check(t, c)
		})
	}
}

func (r *rig) mountCut(t *testing.T, c cut) {
	r.unmount(t)
	random := rand.New(rand.NewPCG(c.seed, 0))
	for number, before := range r.before {
		blocks, isFlushed := maps.Clone(before), false
		var survivors []operation
		for _, op := range slices.Backward(r.log[:c.position]) {
			switch {
			case op.disk != number:
			case op.offset == flushOffset:
				isFlushed = true
			case isFlushed || random.IntN(100) < c.percent:
				survivors = append(survivors, op)
			}
		}
		for _, op := range slices.Backward(survivors) {
			blocks[op.offset] = op.block
		}
		blocks.save(t, imagePath(number))
		require.NoError(t, r.mount(t, imagePath(number)), "the file system did not survive the cut")
	}
}

// list describes every file on the volumes.
func (r *rig) list(t *testing.T) string {
	return must(t, slices.Concat([]string{"find"}, r.mounted, []string{"-name", "filler", "-prune", "-o", "-printf", "%M %U %9s %T@ %p %l\n"})...)
}
