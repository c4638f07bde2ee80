// Package robustness runs the traffic, failpoints and validators of etcd's robustness suite against real members.
// docs/testing.md#etcds-robustness-suite describes it, and ../../robustness/run.sh starts it.
package robustness

import (
	"context"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/tests/v3/framework"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/failpoint"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/scenarios"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
)

var (
	exporter   = flag.String("exporter", "", "the differential program, which reads detcd's WAL; empty if the members are etcd")
	onlyFault  = flag.String("failpoint", "", "the failpoint, instead of a random one")
	reportsDir = flag.String("reports", "", "directory for the clients' histories and the data of failed runs")
)

// calm is the time with traffic before and after the failpoint.
const calm = time.Second

// failpoints has those that need no gofail.
var failpoints = map[string]failpoint.Failpoint{
	"kill":      failpoint.KillFailpoint,
	"blackhole": failpoint.BlackholePeerNetwork,
	"snapshot":  failpoint.BlackholeUntilSnapshot,
	"delay":     failpoint.DelayPeerNetwork,
	"drop":      failpoint.DropPeerNetwork,
	"replace":   failpoint.MemberReplace,
}

func TestMain(m *testing.M) { framework.E2eTestRunner.TestMain(m) }

func TestScenarios(t *testing.T) {
	needsGofail := func(s scenarios.TestScenario) bool { return s.Failpoint != nil && s.Cluster.GoFailEnabled }
	for _, s := range slices.DeleteFunc(slices.Concat(scenarios.Exploratory(t), scenarios.Regression(t)), needsGofail) {
		t.Run(strings.ReplaceAll(s.Name, "/", "-"), func(t *testing.T) { check(t, s) })
	}
}

// choose relies on the random order of a map.
func choose(t *testing.T, s scenarios.TestScenario, cluster *e2e.EtcdProcessCluster) string {
	for name, candidate := range failpoints {
		isWanted := (s.Failpoint == candidate || s.Failpoint == nil) && (*onlyFault == "" || *onlyFault == name)
		if isWanted && failpoint.Validate(cluster, candidate, s.Profile) == nil {
			return name
		}
	}
	t.Fatal("the failpoint does not exist, or does not apply to this scenario")
	return ""
}

func check(t *testing.T, s scenarios.TestScenario) {
	logger := zaptest.NewLogger(t)
	s.Cluster.Logger, s.Cluster.GoFailEnabled = logger, false
	// The members inherit only etcd's own variables.
	if bug := os.Getenv("DETCD_SEEDED_BUG"); bug != "" {
		s.Cluster.EnvVars = map[string]string{"DETCD_SEEDED_BUG": bug}
	}
	cluster, err := e2e.NewEtcdProcessCluster(t.Context(), t, e2e.WithConfig(&s.Cluster))
	require.NoError(t, err)
	stop := sync.OnceFunc(func() {
		for _, member := range cluster.Procs {
			if member.IsRunning() {
				_ = member.Kill()
			}
		}
		_ = cluster.ConcurrentStop()
	})
	defer stop()
	readLog, fault := recordLog(t, cluster), choose(t, s, cluster)
	t.Logf("replay: server/tests/compat/robustness/run.sh SERVER BINARIES -test.run '%s$' -failpoint %s -test.count 20", t.Name(), fault)
	s.Failpoint = failpoints[fault]

	histories := exercise(t, logger, s, cluster)
	assert.NoError(t, client.CheckEndOfTestHashKV(t.Context(), cluster))
	if fault == "snapshot" {
		assert.True(t, slices.ContainsFunc(cluster.Procs, hasAppliedSnapshot), "no member needed a snapshot")
	}
	stop()
	defer saveIfFailed(t, s, cluster, histories)
	writes, err := readLog()
	require.NoError(t, err)

	config := validate.Config{ExpectRevisionUnique: s.Traffic.ExpectUniqueRevision()}
	verdict := validate.ValidateAndReturnVisualize(logger, config, histories, writes, 5*time.Minute)
	// A validator that did not run reports no error, so each must report success.
	require.NoError(t, verdict.Error())
	for _, result := range []validate.Result{verdict.Assumptions, verdict.Linearization.Result, verdict.Watch, verdict.Serializable} {
		require.Equal(t, validate.Success, result.Status, "a validator did not run")
	}
	operations, events := 0, 0
	for _, history := range histories {
		operations, events = operations+len(history.KeyValue), events+history.WatchEventCount()
	}
	require.Positive(t, events, "no watch received an event")
	t.Logf("validated: %s, %d operations, %d writes, %d events", fault, operations, len(writes), events)
}

func hasAppliedSnapshot(member e2e.EtcdProcess) bool {
	return member.IsRunning() && strings.Contains(strings.Join(member.Logs().Lines(), ""), `"applied snapshot"`)
}

// exercise injects the failpoint under traffic, and returns what all clients saw.
func exercise(t *testing.T, logger *zap.Logger, s scenarios.TestScenario, cluster *e2e.EtcdProcessCluster) []report.ClientReport {
	ctx, abort := context.WithTimeout(t.Context(), 3*time.Minute)
	defer abort()
	ids, origin := identity.NewIDProvider(), time.Now()
	workers, watchers := client.NewSet(ids, origin), client.NewSet(ids, origin)
	injected, lastRevision := make(chan report.FailpointInjection, 1), make(chan int64, 1)
	var background sync.WaitGroup
	background.Go(func() {
		defer close(lastRevision)
		lastRevision <- report.OperationsMaxRevision(traffic.SimulateTraffic(ctx, t, logger, cluster, s.Profile, s.Traffic, injected, workers))
	})
	background.Go(func() {
		watch := client.CollectClusterWatchEventsParam{Lg: logger, Endpoints: cluster.EndpointsGRPC(), MaxRevisionChan: lastRevision, ClientSet: watchers}
		assert.NoError(t, client.CollectClusterWatchEvents(ctx, watch))
	})
	defer func() { abort(); background.Wait(); workers.Close(); watchers.Close() }()

	time.Sleep(calm)
	injection, err := failpoint.Inject(ctx, t, logger, cluster, s.Failpoint, origin, ids)
	require.NoError(t, err)
	time.Sleep(calm)
	injected <- injection.FailpointInjection
	background.Wait()
	return slices.Concat(workers.Reports(), watchers.Reports(), injection.Client)
}

func saveIfFailed(t *testing.T, s scenarios.TestScenario, cluster *e2e.EtcdProcessCluster, histories []report.ClientReport) {
	if !t.Failed() || *reportsDir == "" {
		return
	}
	dir := fmt.Sprintf("%s/%s-%d", *reportsDir, t.Name(), time.Now().Unix())
	detail := report.TrafficDetail{ExpectUniqueRevision: s.Traffic.ExpectUniqueRevision()}
	saved, err := report.NewTestReport(zap.NewNop(), dir, report.ServerDataPaths(cluster), &detail)
	require.NoError(t, err)
	saved.SetClientReports(histories)
	require.NoError(t, saved.SaveEtcdData())
	require.NoError(t, saved.Finalize(true, false))
	t.Log("report:", dir)
}
