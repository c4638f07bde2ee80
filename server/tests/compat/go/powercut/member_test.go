package powercut

import (
	"context"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"detcd/clients/launch"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

const (
	// Members run as this user and group, and most commands as root.
	user     = "4242"
	patience = time.Minute
)

// config describes a member. Its number gives its name and its ports, which are free in the tests' own network.
type config struct {
	number      int
	dir, walDir string
	// isPaired puts members 0 and 1 in one cluster.
	isPaired bool
}

var layouts = []struct {
	suffix    string
	hasWALDir bool
}{{"", false}, {"_wal_dir", true}}

// onVolumes describes member 0, on the volumes of a rig.
func onVolumes(t *testing.T, r *rig, hasWALDir bool) config {
	c := config{dir: volume(0) + "/detcd/data"}
	if hasWALDir {
		r.addVolume(t)
		c.walDir = volume(1) + "/detcd/wal"
	}
	return c
}

// inMemory describes a member whose directory does not exist yet, and suffers no cuts.
func inMemory(t *testing.T, number int) config {
	parent, err := os.MkdirTemp("", "member")
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(parent) })
	must(t, "chown", user+":"+user, parent)
	return config{number: number, dir: parent + "/data"}
}

func (c config) address() string { return fmt.Sprint("127.0.0.1:", 2400+c.number) }

func peerURL(number int) string { return fmt.Sprint("http://127.0.0.1:", 2500+number) }

// identity returns the flags that `detcd restore` shares with the server.
func (c config) identity() []string {
	cluster := fmt.Sprintf("m%d=%s", c.number, peerURL(c.number))
	if c.isPaired {
		cluster = "m0=" + peerURL(0) + ",m1=" + peerURL(1)
	}
	flags := []string{fmt.Sprint("--name=m", c.number), "--data-dir=" + c.dir, "--initial-cluster=" + cluster,
		"--initial-advertise-peer-urls=" + peerURL(c.number)}
	if c.walDir != "" {
		flags = append(flags, "--wal-dir="+c.walDir)
	}
	return flags
}

func (c config) flags() []string {
	return append(c.identity(), "--listen-peer-urls="+peerURL(c.number), "--listen-client-urls=http://"+c.address(),
		"--advertise-client-urls=http://"+c.address(), "--heartbeat-interval=50", "--election-timeout=300")
}

func command(arguments ...string) []string { return append([]string{at("detcd")}, arguments...) }

func asUser(command []string) []string {
	return append([]string{"setpriv", "--reuid", user, "--regid", user, "--clear-groups"}, command...)
}

func (c config) restore(source ...string) []string {
	return slices.Concat(command("restore"), source, c.identity())
}

func (c config) recover(arguments ...string) []string {
	return slices.Concat(command("recover"), arguments, []string{"--"}, c.flags())
}

// spawn starts a process that ends with the test, and shows its last warnings and errors if the test fails.
func spawn(t *testing.T, arguments ...string) *launch.Process {
	log, err := os.CreateTemp("", "output")
	require.NoError(t, err)
	defer log.Close()
	child := exec.Command(arguments[0], arguments[1:]...)
	child.Stdout, child.Stderr = log, log
	process, err := launch.Run(child)
	require.NoError(t, err)
	t.Cleanup(func() {
		process.Kill()
		if t.Failed() {
			output, _ := run("sh", "-c", `grep -v '"level":"info"' "$0" | tail`, log.Name())
			t.Logf("%s:\n%s", strings.Join(arguments, " "), output)
		}
		_ = os.Remove(log.Name())
	})
	return process
}

type member struct {
	*launch.Process
	pb.KVClient
	pb.MaintenanceClient
}

// start does not wait. It uses no clientv3, whose retries would hide the errors that the tests examine.
func (c config) start(t *testing.T, flags ...string) member {
	process := spawn(t, append(asUser(command(c.flags()...)), flags...)...)
	const pause = 20 * time.Millisecond
	connection, err := grpc.NewClient(c.address(), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: pause, MaxDelay: pause}, MinConnectTimeout: patience}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(diskBytes)))
	require.NoError(t, err)
	go func() {
		<-process.Exited
		_ = connection.Close()
	}()
	return member{process, pb.NewKVClient(connection), pb.NewMaintenanceClient(connection)}
}

// serve starts a member that must serve.
func (c config) serve(t *testing.T, flags ...string) (member, state) {
	t.Helper()
	m := c.start(t, flags...)
	found, err := m.await(t)
	require.NoError(t, err, "the member does not serve")
	return m, found
}

// state identifies the keys, their values and their revisions.
type state struct {
	Revision int64
	Keys     int
	Hash     uint32
}

func (s state) hasKeysOf(other state) bool { return s.Keys == other.Keys && s.Hash == other.Hash }

// read returns the keys at a revision, or the newest for 0. The state has the newest revision in both cases.
func (m member) read(t *testing.T, revision int64) (state, error) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	response, err := m.Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: revision})
	if err != nil {
		return state{}, err
	}
	found := state{Revision: response.Header.Revision, Keys: len(response.Kvs)}
	for _, kv := range response.Kvs {
		found.Hash ^= hashOf(string(kv.Key), kv.Value, kv.ModRevision)
	}
	return found, nil
}

func hashOf(key string, value []byte, revision int64) uint32 {
	return crc32.Update(crc32.ChecksumIEEE(fmt.Append(nil, key, " ", revision)), crc32.IEEETable, value)
}

// await returns the result of the first linearizable read that succeeds or finds damage.
func (m member) await(t *testing.T) (found state, err error) {
	failure := m.Await(patience, func() bool {
		found, err = m.read(t, 0)
		return err == nil || status.Code(err) == codes.DataLoss
	})
	if failure != nil {
		return state{}, fmt.Errorf("%w; the last read: %v", failure, err)
	}
	return found, err
}

func randomBytes(random *rand.Rand, count int) []byte {
	data := make([]byte, count)
	_, _ = rand.NewChaCha8([32]byte{byte(random.Uint64()), byte(random.Uint64()), byte(random.Uint64())}).Read(data)
	return data
}

func (m member) put(t *testing.T, key string, value []byte) (int64, error) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	response, err := m.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: value})
	return response.GetHeader().GetRevision(), err
}

// load puts values that are small enough for the index, and others that go to value files. It returns the resulting state.
func (m member) load(t *testing.T, random *rand.Rand, prefix string, count int) state {
	for i := range count {
		_, err := m.put(t, fmt.Sprint(prefix, i), randomBytes(random, 1<<random.IntN(15)))
		require.NoError(t, err)
	}
	found, err := m.await(t)
	require.NoError(t, err)
	return found
}
