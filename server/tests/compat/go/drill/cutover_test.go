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
	forwardSteps = []string{"catching up", "fencing the source", "replaying the last", "recording the switch", "stopping the source", "taking the addresses", "opening the target"}
	backSteps    = []string{"catching up", "recording the switch", "closing the source", "replaying the last", "releasing the addresses", "starting etcd", "waiting for etcd"}
)

// TestCutover moves the clients between etcd and detcd as docs/migration.md describes. They never restart.
func TestCutover(t *testing.T) {
	if scratch == "" || *etcdBinary == "" {
		t.Skip("needs the namespaces of ../../drill/run.sh, and -etcd")
	}
	d := &drill{T: t, random: rand.New(rand.NewPCG(*seed, 0)), manual: readManual(), isMigrated: true}
	defer func() {
		if t.Failed() {
			printLogs()
		}
	}()
	d.startEtcd()
	d.checkClients()
	d.pasteOnEach(shuffled(d.random, d.members), "cutover-shadow")
	for number := range *switches {
		d.switchOnce(number%2 == 0, number%4 == 1 || number%4 == 2, number == 3)
	}
	if *switches%2 == 0 {
		// Its use in an interrupted switch depends on the seed.
		d.paste(d.operator(), "cutover-abort")
		d.switchOnce(true, false, false)
	}
	for _, disaster := range []func(){d.loseDisk, d.loseQuorum, d.restoreSnapshot} {
		disaster()
		d.eventually("one cluster of three voters", d.oneCluster)
		d.checkClients()
	}
	d.require("the list of executed blocks", d.manual.checkCoverage("cutover-blocks"))
}

// operator is the host on which the script runs. The trial runs on another.
func (d *drill) operator() *host { return d.members[0] }

func (d *drill) switchOnce(isForward, isInterrupted, pausesReplay bool) {
	block, steps := "cutover-switch", forwardSteps
	if !isForward {
		block, steps = "cutover-back", backSteps
	}
	d.follow(isForward)
	if pausesReplay {
		d.pauseReplay()
	}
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
	for _, member := range d.members {
		d.eventually("the loopback addresses", member.succeeds(
			"detcd ctl --cacert /etc/etcd/ca.crt --endpoints https://127.0.0.1:2379 get a && curl -sSf http://127.0.0.1:2381/health"))
		if isForward {
			member.run("! pgrep -x etcd && ! systemctl is-enabled detcd-trial")
		}
	}
	if !isForward {
		d.admin.run(`ETCDCTL_ENDPOINTS=${ETCDCTL_ENDPOINTS//2379/2479} detcd ctl put a b 2>&1 | grep 'read-only shadow'`)
	}
}

// follow starts the replay, and waits until it runs. The next cutover ends it.
func (d *drill) follow(isForward bool) {
	if isForward {
		d.paste(d.members[1], "cutover-trial")
		doctor := "report=$(" + d.manual.block("cutover-doctor") + `); grep ' backup' <<<"$report" && ! grep -E "trial|member_down" <<<"$report"`
		d.eventually("the trial", d.members[1].succeeds(doctor))
		return
	}
	const block = "cutover-back-follow"
	must(0, os.WriteFile(d.operator().logPath(block), nil, 0o644))
	d.operator().spawn(block, d.manual.block(block))
	d.eventually("the replay", d.operator().succeeds("grep lag: /var/log/drill/"+block+".log"))
}

// pauseReplay interrupts the replay to etcd for longer than a lease lasts, and changes auth meanwhile.
func (d *drill) pauseReplay() {
	lease := d.admin.run("detcd ctl lease grant 3 | cut -d ' ' -f 2")
	d.admin.spawn("keep-alive", "exec detcd ctl lease keep-alive "+lease)
	d.admin.run("detcd ctl put /short 1 --lease " + lease)
	const atEtcd = "ETCDCTL_ENDPOINTS=${ETCDCTL_ENDPOINTS//2379/2579} detcd ctl "
	d.eventually("the lease at etcd", d.admin.succeeds(atEtcd+"get /short | grep short"))
	d.eventually("the end of the replay", d.operator().succeeds("! pkill -INT -f '^/usr/bin/detcd migrate'"))
	d.admin.run("detcd ctl role add late && detcd ctl user add late --no-password && sleep 6")
	// The script would restart etcd, which renews the leases by itself.
	d.admin.spawn("resume", `from=${ETCDCTL_ENDPOINTS//2379/2479} to=${ETCDCTL_ENDPOINTS//2379/2579}
		ETCDCTL_ENDPOINTS=$from,$to exec detcd migrate --from "$from" --to "$to"`)
	d.eventually("the resumed replay", d.admin.succeeds("grep lag: /var/log/drill/resume.log && "+atEtcd+"user get late"))
	d.admin.run("detcd ctl lease revoke " + lease)
}

// interrupt kills a cutover at a step, and aborts it half of the time.
func (d *drill) interrupt(block, step string, isForward bool) {
	aborts := d.random.IntN(2) == 0
	report("killing %s at %q (abort: %v)", block, step, aborts)
	if output, _ := d.migrate(block, step); !strings.Contains(output, step) {
		d.Fatalf("%s did not reach %q:\n%s", block, step, output)
	}
	// The script that stops or starts etcd outlives the command.
	d.eventually("the scripts", d.operator().succeeds("! pgrep -f '^/bin/sh /etc/detcd/cutover st'"))
	if !aborts {
		return
	}
	command := d.manual.block("cutover-abort")
	if !isForward {
		command = d.manual.block(block) + " --abort"
	}
	output, err := d.operator().try(command)
	if strings.Contains(output, "point of no return") {
		return
	}
	d.require("the abort", err)
	d.follow(isForward)
	d.checkClients()
}

// migrate confirms the plan of a block, and kills the command when it prints killAt, unless that is empty.
func (d *drill) migrate(block, killAt string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	// A waiting shell kills sooner than one that has yet to enter the host.
	killer := d.operator().shell(ctx, `read -r && pid=$(</tmp/script.pid) && kill -KILL "$pid"; pkill -KILL -f '^/usr/bin/detcd migrate .* --cutover'`)
	trigger := must(killer.StdinPipe())
	must(0, killer.Start())
	command := d.operator().shell(ctx, "echo $$ >/tmp/script.pid; exec 2>&1 "+d.manual.block(block))
	command.Stdin = strings.NewReader("y\n")
	lines := bufio.NewScanner(must(command.StdoutPipe()))
	must(0, command.Start())
	log := d.operator().openLog(block)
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
