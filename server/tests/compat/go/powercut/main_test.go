// Package powercut tests detcd on real ext4, XFS and btrfs volumes: under power cuts, when they are full, and when they are read-only.
//
// It needs root. The first process serves the recording disks, and runs the tests in a second one, which has its own mounts,
// network and process IDs. One process cannot do both: if it were killed during I/O on a volume, it would wait for itself for ever.
package powercut

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	detcd = flag.String("detcd", "detcd", "binary under test")
	seed  = flag.Uint64("seed", 1, "seed of the data and the cuts")
	cuts  = flag.Int("cuts", 3, "most cuts during each command; the archiver gets twice as many, and a writer four times")
)

const scratchVariable = "POWERCUT_SCRATCH"

// scratch is a private tmpfs. It is empty in the first process.
var scratch = os.Getenv(scratchVariable)

func at(parts ...string) string { return filepath.Join(scratch, filepath.Join(parts...)) }

type unavailable struct{ error }

// reportSkip lists the reason in the summary of .ci/run, and returns whether that is the caller.
func reportSkip(reason string) bool {
	file, err := os.OpenFile(os.Getenv("CI_SKIP_FILE"), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return false
	}
	defer file.Close()
	_, err = fmt.Fprintln(file, reason)
	return err == nil
}

func TestMain(m *testing.M) {
	flag.Parse()
	if scratch != "" {
		os.Exit(m.Run())
	}
	switch err := isolate(); {
	case errors.As(err, &unavailable{}):
		fmt.Println("SKIPPED:", err)
		if reportSkip(err.Error()) {
			os.Exit(77)
		}
	case err != nil:
		fmt.Println(err)
		os.Exit(1)
	}
}

func isolate() (err error) {
	// Only this thread enters the new namespace.
	runtime.LockOSThread()
	syscall.Umask(0o022)
	if err := syscall.Unshare(syscall.CLONE_NEWNS); err != nil {
		return unavailable{fmt.Errorf("cannot create a mount namespace: %w", err)}
	}
	if err := syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""); err != nil {
		return unavailable{fmt.Errorf("cannot make the mounts private: %w", err)}
	}
	if scratch, err = os.MkdirTemp("", "powercut"); err != nil {
		return err
	}
	defer os.Remove(scratch)
	if err := syscall.Mount("powercut", scratch, "tmpfs", 0, "mode=1777"); err != nil {
		return unavailable{fmt.Errorf("cannot mount a tmpfs: %w", err)}
	}
	defer syscall.Unmount(scratch, syscall.MNT_DETACH)
	// The member's user may be unable to reach the original.
	program, err := exec.LookPath(*detcd)
	if err == nil {
		_, err = run("install", program, at("detcd"))
	}
	if err != nil {
		return err
	}
	if err := serveDisks(); err != nil {
		return unavailable{fmt.Errorf("cannot use FUSE: %w", err)}
	}
	if _, err := run("losetup", "--find"); err != nil {
		return unavailable{fmt.Errorf("no loop device: %w", err)}
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	setup := `mount -t proc proc /proc && ip link set lo up && exec "$@"`
	tests := exec.CommandContext(ctx, "sh", append([]string{"-c", setup, "sh"}, os.Args...)...)
	tests.Env = append(os.Environ(), scratchVariable+"="+scratch, "TMPDIR="+scratch)
	tests.Stdout, tests.Stderr = os.Stdout, os.Stderr
	tests.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWPID, Pdeathsig: syscall.SIGKILL,
	}
	if err := tests.Start(); err != nil {
		return unavailable{fmt.Errorf("cannot create namespaces: %w", err)}
	}
	return tests.Wait()
}

// run returns the output of a command. The error includes it.
func run(command ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
	defer cancel()
	output, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", strings.Join(command, " "), err, output)
	}
	return strings.TrimSpace(string(output)), err
}

func must(t *testing.T, command ...string) string {
	t.Helper()
	output, err := run(command...)
	require.NoError(t, err)
	return output
}

// onEachFileSystem runs a case with empty volumes. Its random numbers do not depend on which other cases run.
func onEachFileSystem(t *testing.T, name string, body func(*testing.T, *rig)) {
	t.Run(name, func(t *testing.T) {
		for _, system := range fileSystems {
			t.Run(system.name, func(t *testing.T) {
				t.Cleanup(func() {
					if t.Failed() {
						t.Logf("To replay: %s -detcd %s -seed %d -cuts %d -test.v -test.run '^%s$'",
							os.Args[0], *detcd, *seed, *cuts, strings.ReplaceAll(t.Name(), "/", "$/^"))
					}
				})
				hash := fnv.New64()
				hash.Write([]byte(t.Name()))
				body(t, newRig(t, system, rand.New(rand.NewPCG(*seed, hash.Sum64()))))
			})
		}
	})
}
