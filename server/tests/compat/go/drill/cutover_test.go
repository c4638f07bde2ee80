package drill

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"
)

var (
	etcdBinary = flag.String("etcd", "", "run the cutover drill, which starts on this etcd")
	switches   = flag.Int("switches", 10, "how often the cutover drill changes the cluster; every other pair is interrupted")
)

// The progress lines of `detcd migrate --cutover` at which it is killed.
var (
	forwardSteps = []string{"catching up", "fencing the source", "replaying the last", "stopping the source", "taking the addresses", "opening the target"}
	backSteps    = []string{"catching up", "closing the source", "replaying the last", "releasing the addresses", "starting the target"}
)

// TestCutover moves the clients between etcd and detcd as docs/migration.md describes. They never restart.
func TestCutover(t *testing.T) {
	if scratch == "" || *etcdBinary == "" {
		t.Skip("needs the namespaces of ../../drill/run.sh, and -etcd")
	}
	d := &drill{T: t, random: rand.New(rand.NewPCG(*seed, 0)), manual: readManual()}
	defer func() {
		if t.Failed() {
			printLogs()
		}
	}()
	d.startEtcd()
	d.checkClients()
	d.paste(d.admin, "cutover-backup")
	for _, member := range d.members {
		d.admin.send(home+"/backup.db", member, home)
		d.paste(member, "cutover-shadow")
	}
	d.paste(d.admin, "cutover-scripts")
	for number := range *switches {
		d.switchOnce(number%2 == 0, number%4 == 1 || number%4 == 2)
	}
	// Its use in an interrupted switch depends on the seed.
	d.paste(d.admin, "cutover-abort")
	d.checkClients()
	d.require("the list of executed blocks", d.manual.checkCoverage("cutover-blocks"))
}

func (d *drill) switchOnce(isForward, isInterrupted bool) {
	block, steps := "cutover-switch", forwardSteps
	if !isForward {
		block, steps = "cutover-back", backSteps
	}
	d.follow(isForward, func() {
		for _, member := range d.members {
			d.paste(member, "cutover-back-etcd")
		}
	})
	demotions := d.demotions()
	d.writer.takeLongestGap()
	if isInterrupted {
		d.interrupt(block, steps[d.random.IntN(len(steps))], isForward)
	}
	output, err := d.migrate(block, "")
	d.require(block+":\n"+output, err)
	d.checkClients()
	lines := strings.Split(strings.TrimSpace(output), "\n")
	report("%s (interrupted: %v): %s; longest gap between writes: %.2f s",
		block, isInterrupted, lines[len(lines)-1], d.writer.takeLongestGap().Seconds())
	if !isInterrupted && d.demotions() != demotions {
		d.Fatal("Patroni demoted its primary")
	}
	if isForward {
		for _, member := range d.members {
			member.run("! pgrep -x etcd")
		}
	} else {
		d.admin.run(`ETCDCTL_ENDPOINTS=$SHADOW detcd ctl put a b 2>&1 | grep 'read-only shadow'`)
	}
}

// follow starts the replay, and waits for its first report. The next cutover ends it.
func (d *drill) follow(isForward bool, startEtcd func()) {
	block := "cutover-trial"
	if !isForward {
		block = "cutover-back-follow"
	}
	must(0, os.WriteFile(d.admin.logPath(block), nil, 0o644))
	d.admin.spawn(block, d.manual.block(block))
	if !isForward {
		startEtcd()
	}
	d.eventually("the replay", d.admin.succeeds("grep lag: /var/log/drill/"+block+".log"))
}

// interrupt kills a cutover at a step, and aborts it half of the time.
func (d *drill) interrupt(block, step string, isForward bool) {
	aborts := d.random.IntN(2) == 0
	report("killing %s at %q (abort: %v)", block, step, aborts)
	if output, _ := d.migrate(block, step); !strings.Contains(output, step) {
		d.Fatalf("%s did not reach %q:\n%s", block, step, output)
	}
	// The script that stops or starts etcd outlives the command.
	d.eventually("the scripts", d.admin.succeeds("! pgrep -f '^sh st(op|art)-etcd'"))
	if !aborts {
		return
	}
	command := d.manual.block("cutover-abort")
	if !isForward {
		command = strings.Replace(d.manual.block(block), "--cutover", "--abort", 1)
	}
	output, err := d.admin.try(command)
	if strings.Contains(output, "point of no return") {
		return
	}
	d.require("the abort", err)
	d.follow(isForward, func() {})
	d.checkClients()
}

// migrate confirms the plan of a block, and kills the command when it prints killAt, unless that is empty.
func (d *drill) migrate(block, killAt string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	// A waiting shell kills sooner than one that has yet to enter the host.
	killer := d.admin.shell(ctx, `read -r && kill -KILL "$(</tmp/migrate.pid)"`)
	trigger := must(killer.StdinPipe())
	must(0, killer.Start())
	command := d.admin.shell(ctx, "echo $$ >/tmp/migrate.pid; exec 2>&1 "+d.manual.block(block))
	command.Stdin = strings.NewReader("y\n")
	lines := bufio.NewScanner(must(command.StdoutPipe()))
	must(0, command.Start())
	log := d.admin.openLog(block)
	defer log.Close()
	var output strings.Builder
	for lines.Scan() {
		if killAt != "" && strings.Contains(lines.Text(), killAt) {
			fmt.Fprintln(trigger)
		}
		fmt.Fprintln(&output, lines.Text())
		fmt.Fprintln(log, time.Now().UTC().Format(time.StampMilli), lines.Text())
	}
	trigger.Close()
	// It fails if it was not triggered.
	_ = killer.Wait()
	return output.String(), command.Wait()
}

func (d *drill) demotions() int {
	return strings.Count(strings.ToLower(string(must(os.ReadFile(d.admin.logPath("patroni"))))), "demot")
}
