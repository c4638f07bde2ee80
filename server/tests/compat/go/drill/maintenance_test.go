package drill

import (
	"encoding/json"
	"fmt"
	"time"
)

// mainProcess prints the member's process ID, as drill/systemctl records it.
const mainProcess = "cat /run/drill/detcd/main"

func (d *drill) upgrade() {
	for _, member := range shuffled(d.random, d.members) {
		before := member.run(mainProcess)
		member.run("ln -s /mnt/detcd_new.deb .")
		d.paste(member, "upgrade-package")
		if member.run(mainProcess) == before {
			d.Fatalf("the package did not restart %s", member.name)
		}
		d.eventually("healthy endpoints", d.admin.succeeds("detcd ctl endpoint health"))
	}
}

// rotateCAs continues the rotation whose first command ran before the clients started.
func (d *drill) rotateCAs() {
	d.admin.run("cp -r detcd-cluster/clients/root retired")
	d.distribute("*-ca.crt")
	d.checkDoctor()
	d.paste(d.admin, "ca-renew")
	d.distribute("*.crt")
	d.checkDoctor()
	const useRetired = "ETCDCTL_CERT=retired/client.crt ETCDCTL_KEY=retired/client.key detcd ctl --command-timeout 1s get a"
	d.eventually("the old certificate, which is still trusted", d.admin.succeeds(useRetired))
	d.paste(d.admin, "ca-retire")
	d.distribute("*-ca.crt")
	d.eventually("the rejection of the old certificate", d.admin.succeeds("! "+useRetired))
}

// distribute copies certificates to the holders that do not read them from detcd-cluster/.
func (d *drill) distribute(pattern string) {
	for _, member := range d.members {
		d.sendMemberFiles(member, pattern)
	}
	d.admin.send(clusterDir+"/clients/patroni/"+pattern, d.admin, "/etc/patroni")
	d.admin.send(clusterDir+"/clients/root/"+pattern, d.admin, "/etc/detcd-backup")
}

func (d *drill) stopArchiver() {
	d.admin.run("systemctl stop detcd-backup")
	d.within(3*time.Minute, "doctor's finding about the backup", d.admin.succeeds(`detcd doctor | grep -E '^(WARNING|CRITICAL) backup\b'`))
	d.admin.run("systemctl start detcd-backup")
}

// awaitArchived returns the current revision once the archive's newest state includes it.
func (d *drill) awaitArchived() int64 {
	revision := d.revisionAt(d.members[0])
	d.within(30*time.Second, "the archiver", func() error {
		if _, err := d.admin.try(`rm -f probe.db && detcd backup export probe.db --archive "$ARCHIVE" --identity backup.key`); err != nil {
			return err
		}
		var archived struct{ Revision int64 }
		must(0, json.Unmarshal([]byte(d.admin.run("detcd util snapshot status probe.db -w json")), &archived))
		if archived.Revision < revision {
			return fmt.Errorf("it is at revision %d of %d", archived.Revision, revision)
		}
		return nil
	})
	return revision
}
