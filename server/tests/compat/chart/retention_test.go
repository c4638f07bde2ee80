package chart

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	core "k8s.io/api/core/v1"
)

// runScript runs a container's script on a volume with the given files, oldest first, and returns the remaining names.
// Each file takes 64 KiB. A mock of df reports a volume with capacity for `slots` files.
func runScript(t *testing.T, container core.Container, slots int, files string) string {
	t.Helper()
	volume, bin := t.TempDir(), t.TempDir()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	df := fmt.Sprintf("#!/bin/sh\necho volume %d 0 $(((%d - $(ls | wc -l)) * 64))\n", slots*64, slots)
	check(os.WriteFile(filepath.Join(bin, "df"), []byte(df), 0o700))
	for age, name := range strings.Fields(files) {
		path := filepath.Join(volume, strings.Replace(name, "#", "detcd-backup-", 1))
		check(os.WriteFile(path, []byte(strings.Repeat("x", 64<<10)), 0o600))
		check(os.Chtimes(path, time.Time{}, time.Unix(int64(1000+age), 0)))
	}
	command := exec.Command("sh", container.Command[1], strings.ReplaceAll(container.Command[2], "/backups", volume))
	command.Env = []string{"JOB_NAME=detcd-backup-9", "PATH=" + bin + ":" + os.Getenv("PATH")}
	command.Stderr = os.Stderr
	check(command.Run())
	entries, err := os.ReadDir(volume)
	check(err)
	var names []string
	for _, entry := range entries {
		names = append(names, strings.Replace(entry.Name(), "detcd-backup-", "#", 1))
	}
	return strings.Join(names, " ")
}

func TestRetention(t *testing.T) {
	pod := install(t, "backup: {enabled: true, keep: 2}").backups[0].Spec.JobTemplate.Spec.Template.Spec
	before, after := pod.InitContainers[0], pod.Containers[0]
	for _, c := range []struct {
		name        string
		container   core.Container
		slots       int
		files, want string
	}{
		{"an empty volume", before, 4, "", ""},
		{"enough space", before, 8, "#1.db #2.db #3.db", "#1.db #2.db #3.db"},
		{"a full volume", before, 4, "#1.db #2.db #3.db #4.db", "#3.db #4.db"},
		{"the newest and manual backups stay", before, 3, "manual.db #1.db #2.db", "#2.db manual.db"},
		{"unverified files are no backups", before, 3, "#1.db #2.new #3.new.part", "#1.db"},
		{"the verified file counts as kept", after, 8, "manual.db #1.db #2.db #9.new", "#2.db #9.db manual.db"},
		{"a restarted container", after, 8, "#2.db #9.db", "#2.db #9.db"},
	} {
		if got := runScript(t, c.container, c.slots, c.files); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
