// Package drill executes the manual's blocks in sequence on one cluster, while clients keep running.
// ../../drill/run.sh creates its namespaces and starts it.
package drill

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"
)

var (
	repository = flag.String("repository", "", "root of the source tree")
	newPackage = flag.String("package", "", "Debian package under test")
	oldPackage = flag.String("old", "", "Debian package of the last release, on which the members then start")
	full       = flag.Bool("full", false, "also run the slow steps, and repeat the disasters")
	seed       = flag.Uint64("seed", 1, "chooses the victims, and the order of the repeated disasters")

	scratch = os.Getenv("DRILL_SCRATCH")
)

type step struct {
	name string
	run  func(*drill)
	// unchecked marks a step after which the cluster is not yet usable.
	unchecked bool
	disaster  bool
	fullOnly  bool
}

var steps = []step{
	{name: "package", run: (*drill).installPackages, unchecked: true},
	{name: "init", run: (*drill).initCluster, unchecked: true},
	{name: "auth", run: (*drill).enableAuth},
	{name: "console", run: (*drill).openConsole},
	{name: "encrypted backup", run: (*drill).startArchiver},
	{name: "upgrade", run: (*drill).upgrade},
	{name: "dead disk", run: (*drill).loseDisk, disaster: true},
	{name: "CA rotation", run: (*drill).rotateCAs},
	{name: "quorum loss", run: (*drill).loseQuorum, disaster: true},
	{name: "total loss", run: (*drill).loseAllHosts, disaster: true},
	{name: "snapshot restore", run: (*drill).restoreSnapshot, disaster: true},
	{name: "member replace", run: (*drill).replaceMember, disaster: true},
	{name: "point-in-time restore", run: (*drill).restoreToTime, disaster: true, fullOnly: true},
	{name: "stopped archiver", run: (*drill).stopArchiver, fullOnly: true},
}

type drill struct {
	*testing.T
	random  *rand.Rand
	manual  *manual
	admin   *host
	members []*host

	writer  *writer
	watcher *watcher
	clients []client

	archiving bool
	// isMigrated marks members that exit without their data, instead of waiting to found a cluster.
	isMigrated bool
	// silentFailures makes hosts vanish without closing their connections, which clients take much longer to notice.
	silentFailures bool
}

func TestDrill(t *testing.T) {
	if scratch == "" || *etcdBinary != "" {
		t.Skip("needs the namespaces of ../../drill/run.sh, without -etcd")
	}
	d := &drill{T: t, random: rand.New(rand.NewPCG(*seed, 0)), manual: readManual()}
	finished := false
	defer func() {
		if !finished {
			printLogs()
		}
	}()
	for _, step := range steps {
		if *full || !step.fullOnly {
			d.execute(step)
		}
	}
	if *full {
		for _, step := range shuffled(d.random, steps) {
			if step.disaster {
				d.silentFailures = d.random.IntN(2) == 0
				d.execute(step)
			}
		}
	}
	d.require("the list of executed blocks", d.manual.checkCoverage("blocks"))
	finished = true
}

func (d *drill) execute(step step) {
	report("== %s", step.name)
	step.run(d)
	if !step.unchecked {
		d.checkAll()
	}
}

func (d *drill) require(what string, err error) {
	d.Helper()
	if err != nil {
		d.Fatalf("%s: %v", what, err)
	}
}

// patience bounds every command and wait. It is generous because builds share the machine.
var patience = 2 * time.Minute

func (d *drill) eventually(what string, attempt func() error) {
	d.Helper()
	d.within(patience, what, attempt)
}

func (d *drill) within(limit time.Duration, what string, attempt func() error) {
	d.Helper()
	start := time.Now()
	var last error
	for err := attempt(); err != nil; err = attempt() {
		if last = err; time.Since(start) > limit {
			d.Fatalf("%s, after %v: %v", what, limit, err)
		}
		time.Sleep(200 * time.Millisecond)
	}
	if waited := time.Since(start); waited > 5*time.Second {
		report("waited %.0f s for %s; last error: %v", waited.Seconds(), what, last)
	}
}

func report(format string, values ...any) {
	fmt.Println(time.Now().UTC().Format(time.TimeOnly), fmt.Sprintf(format, values...))
}

func shuffled[T any](random *rand.Rand, items []T) []T {
	items = slices.Clone(items)
	random.Shuffle(len(items), func(i, j int) { items[i], items[j] = items[j], items[i] })
	return items
}

// must is for failures of the drill's own machinery.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
