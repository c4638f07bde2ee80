package drill

import (
	"path/filepath"
	"strings"
	"time"
)

// choose returns a random member, and the others in a random order.
func (d *drill) choose() (*host, []*host) {
	members := shuffled(d.random, d.members)
	return members[0], members[1:]
}

func (d *drill) powerOff(hosts ...*host) {
	for _, h := range hosts {
		h.powerOff(d.silentFailures)
	}
}

func (d *drill) pasteOnEach(hosts []*host, name string) {
	d.Helper()
	for _, h := range hosts {
		d.paste(h, name)
	}
}

// expectRollback permits the loss of writes after a revision, and one compacted watch. The cluster must be stopped.
func (d *drill) expectRollback(kept int64) {
	d.writer.mayLoseAfter(kept)
	d.watcher.allowedLists.Add(1)
}

func (d *drill) loseDisk() {
	victim, _ := d.choose()
	d.powerOff(victim)
	victim.replaceDisk()
	d.writer.awaitProgress(d)
	victim.boot()
	d.paste(victim, "recover-join")
}

// replaceMember starts the new member with its original settings, which describe the cluster before any restore.
func (d *drill) replaceMember() {
	victim, _ := d.choose()
	d.powerOff(victim)
	victim.replaceDisk()
	// The leader refuses for as long as it has recently heard the member.
	d.eventually("member replace", d.admin.succeeds("detcd ctl member replace --no-wait "+victim.name))
	victim.boot()
}

func (d *drill) loseQuorum() {
	survivor, victims := d.choose()
	kept := d.revisionAt(survivor)
	d.powerOff(survivor)
	d.powerOff(victims...)
	for _, victim := range victims {
		victim.replaceDisk()
		victim.boot()
	}
	d.requireWaiting(victims)
	survivor.boot()

	d.pasteOnEach(d.members, "recover-stop")
	d.expectRollback(kept)
	d.paste(survivor, "recover-check")
	d.paste(survivor, "recover-quorum")
	d.pasteOnEach(victims, "recover-join")
	// Unlike a forgotten --force-new-cluster, the recovery must not be repeated at the next start.
	d.eventually("one cluster of three voters", d.oneCluster)
	survivor.run("systemctl restart detcd")
}

// requireWaiting checks for several election timeouts that members neither form a cluster nor exit.
func (d *drill) requireWaiting(members []*host) {
	for start := time.Now(); time.Since(start) < 5*time.Second; time.Sleep(500 * time.Millisecond) {
		for _, member := range members {
			state, _ := member.try("systemctl is-active detcd; cat /run/drill/detcd/exits 2>/dev/null")
			if first, _, hasExited := strings.Cut(state, "\n"); first != "activating" || hasExited && !d.isMigrated {
				d.Fatalf("%s has lost its data and must wait, but its service is: %s", member.name, state)
			}
		}
	}
}

func (d *drill) loseAllHosts() {
	kept := d.awaitArchived()
	d.powerOff(d.members...)
	for _, member := range d.members {
		member.replaceMachine()
		d.install(member, "new")
		d.paste(member, "recover-stop")
		d.sendMemberFiles(member, "*")
		member.run(useConfigFile)
	}
	d.expectRollback(kept)
	first, others := d.choose()
	d.sendArchive(first)
	d.paste(first, "recover-archive")
	d.finishRestore(others)
}

// restoreSnapshot undoes a mistake, so the members still have their old data.
func (d *drill) restoreSnapshot() {
	// The block saves from the first endpoint.
	kept := d.revisionAt(d.members[0])
	d.paste(d.admin, "backup")
	d.admin.run("detcd ctl put /mistake 1")
	d.pasteOnEach(d.members, "recover-stop")
	d.expectRollback(kept)
	first, others := d.choose()
	d.admin.send(home+"/backup.db", first, home)
	d.requireTruncatedBackupRejected(first)
	d.paste(first, "recover-restore")
	d.finishRestore(others)
	d.requireMistakeUndone()
}

func (d *drill) requireTruncatedBackupRejected(member *host) {
	// next.wal.tmp is preallocated space without records.
	const state = "find /var/lib/detcd/member -type f ! -name next.wal.tmp -exec cksum {} + | sort; ! systemctl is-active detcd"
	before := member.run(state)
	member.run("mv backup.db intact.db && head -c 5000 intact.db >backup.db")
	if output, err := member.try(d.manual.block("recover-restore")); err == nil {
		d.Fatalf("a truncated backup was restored: %s", output)
	}
	if after := member.run(state); after != before {
		d.Fatalf("a failed restore changed the member from\n%s\nto\n%s", before, after)
	}
	member.run("mv intact.db backup.db")
}

func (d *drill) restoreToTime() {
	kept := d.awaitArchived()
	target := time.Now().UTC().Format(time.RFC3339Nano)
	d.admin.run("detcd ctl put /mistake 1")
	d.awaitArchived()
	d.pasteOnEach(d.members, "recover-stop")
	d.expectRollback(kept)
	first, others := d.choose()
	d.sendArchive(first)
	first.run(strings.Replace(d.manual.block("recover-archive"), "--archive", "--to-time "+target+" --archive", 1))
	d.finishRestore(others)
	d.requireMistakeUndone()
}

// sendArchive gives a member a copy of the archive, its location and its key.
func (d *drill) sendArchive(member *host) {
	archive := d.admin.run(`echo "$ARCHIVE"`)
	member.run("rm -rf /var/lib/detcd-backup && echo ARCHIVE=" + archive + " >>~/.variables")
	d.admin.send(archive, member, filepath.Dir(archive))
	d.admin.send(home+"/backup.key", member, home)
}

func (d *drill) finishRestore(others []*host) {
	d.pasteOnEach(others, "recover-join")
}

func (d *drill) requireMistakeUndone() {
	d.eventually("the restored state", d.admin.succeeds(`found=$(detcd ctl get /mistake) && [ -z "$found" ]`))
}
