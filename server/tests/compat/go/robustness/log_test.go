package robustness

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// recordLog returns a function that reads every write of the cluster from its WALs, once the members have stopped.
func recordLog(t *testing.T, cluster *e2e.EtcdProcessCluster) func() ([]model.EtcdRequest, error) {
	if *exporter == "" {
		return func() ([]model.EtcdRequest, error) { return report.PersistedRequestsCluster(zap.NewNop(), cluster) }
	}
	// detcd deletes a segment as soon as snapshots cover it, so each gets a second name.
	kept, stop := t.TempDir(), make(chan struct{})
	var linker sync.WaitGroup
	linker.Go(func() {
		for isLast := false; !isLast; {
			select {
			case <-stop:
				isLast = true
			case <-time.After(10 * time.Millisecond):
			}
			for _, member := range cluster.Procs {
				linkSegments(member.Config().DataDirPath, kept)
			}
		}
	})
	finish := sync.OnceFunc(func() { close(stop); linker.Wait() })
	t.Cleanup(finish)
	return func() ([]model.EtcdRequest, error) {
		finish()
		return report.PersistedRequests(zap.NewNop(), []string{convert(t, kept)})
	}
}

// linkSegments ignores errors. Most mean that the link exists, and the export fails if an entry is missing.
func linkSegments(dataDir, to string) {
	segments, _ := filepath.Glob(dataDir + "/member/wal/*.wal")
	for _, segment := range segments {
		if info, err := os.Stat(segment); err == nil {
			_ = os.Link(segment, fmt.Sprint(to, "/", info.Sys().(*syscall.Stat_t).Ino))
		}
	}
}

// convert returns a data directory with the same writes in etcd's WAL format.
func convert(t *testing.T, segments string) string {
	export := exec.Command(*exporter, "export-log", segments)
	export.Stderr = t.Output()
	lines, err := export.Output()
	require.NoError(t, err, "export the log")
	var entries []*raftpb.Entry
	for line := range bytes.Lines(lines) {
		var request etcdserverpb.InternalRaftRequest
		require.NoError(t, protojson.Unmarshal(line, &request))
		data, err := proto.Marshal(&request)
		require.NoError(t, err)
		entries = append(entries, &raftpb.Entry{Index: new(uint64(len(entries) + 1)), Term: new(uint64(1)), Data: data})
	}
	dataDir := t.TempDir()
	log, err := wal.Create(zap.NewNop(), dataDir+"/member/wal", nil)
	require.NoError(t, err)
	require.NoError(t, log.Save(&raftpb.HardState{Term: new(uint64(1)), Commit: new(uint64(len(entries)))}, entries))
	require.NoError(t, log.Close())
	return dataDir
}
