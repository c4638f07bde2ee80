package chart

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
)

const restoring = `restore: {args: [--archive=/backups/archive], claimName: backups, identitySecretName: key}
backup: {enabled: true, continuous: {enabled: true}}
tls: {peers: {secretName: p}}`

func TestNothingElseRunsDuringARestore(t *testing.T) {
	all := manifests(t, restoring, false)
	if *all.members.Spec.Replicas != 0 || *all.archiver.Spec.Replicas != 0 || !*all.backups[0].Spec.Suspend || all.rollout.Name != "" {
		t.Errorf("members %v, archiver %v, backups %v, hook %q", all.members.Spec, all.archiver.Spec, all.backups[0].Spec, all.rollout.Name)
	}
}

// claims returns the claims that a pod lists, and those of them that it mounts.
func claims(pod core.PodSpec) (listed, mounted []string) {
	for _, volume := range pod.Volumes {
		if claim := volume.PersistentVolumeClaim; claim != nil {
			listed = append(listed, claim.ClaimName)
			if slices.ContainsFunc(slices.Concat(pod.InitContainers, pod.Containers), func(container core.Container) bool {
				return slices.ContainsFunc(container.VolumeMounts, func(mount core.VolumeMount) bool { return mount.Name == volume.Name })
			}) {
				mounted = append(mounted, claim.ClaimName)
			}
		}
	}
	return listed, mounted
}

func TestOnlyTheLastJobCanChangeData(t *testing.T) {
	type job struct{ hook, args, listed, mounted string }
	for text, jobs := range map[string]map[string]job{
		restoring: {
			"detcd-restore-read":  {"pre-upgrade", "--archive=/backups/archive --dry-run --force", "backups", "backups"},
			"detcd-restore-check": {"pre-upgrade", "/tmp/backup.db --dry-run --force", "data-detcd-0", ""},
			"detcd-restore":       {"post-upgrade", "/tmp/backup.db", "data-detcd-0", "data-detcd-0"},
		},
		"restore: {args: ['--archive=s3://b/p']}": {
			"detcd-restore-check": {"pre-upgrade", "--archive=s3://b/p --dry-run --force", "data-detcd-0", ""},
			"detcd-restore":       {"post-upgrade", "--archive=s3://b/p", "data-detcd-0", "data-detcd-0"},
		},
	} {
		all := manifests(t, text, false)
		found := map[string]job{}
		for name, manifest := range all.restore {
			pod := manifest.Spec.Template.Spec
			args := pod.Containers[0].Args
			end := slices.Index(args, "--")
			if !slices.Equal(args[end+1:], all.members.Spec.Template.Spec.Containers[0].Args) {
				t.Errorf("%s lacks the member's flags: %v", name, args)
			}
			listed, mounted := claims(pod)
			found[name] = job{manifest.Annotations["helm.sh/hook"], strings.Join(args[:end], " "), strings.Join(listed, " "), strings.Join(mounted, " ")}
		}
		if !maps.Equal(found, jobs) {
			t.Errorf("%s gives %v", text, found)
		}
	}
}

func TestEachArgumentReachesTheCommandThatNeedsIt(t *testing.T) {
	all := manifests(t, `restore: {claimName: c, args: [--bump-revision, "5", --archive, /backups/a, --force, --initial-cluster=a=b, --to-revision, "4"]}`, false)
	if args := all.source.Spec.Template.Spec.InitContainers[0].Args; !slices.Equal(args, []string{"--archive", "/backups/a", "--to-revision", "4"}) {
		t.Errorf("the source gets %v", args)
	}
	expected := []string{"/tmp/backup.db", "--bump-revision", "5", "--force", "--initial-cluster=a=b", "--"}
	if args := all.restore["detcd-restore"].Spec.Template.Spec.Containers[0].Args; !slices.Equal(args[:len(expected)], expected) {
		t.Errorf("the restore gets %v", args)
	}
}

func TestOnlyTheRestoreCanFetchTheBackup(t *testing.T) {
	all := manifests(t, restoring, false)
	source := all.source.Spec.Template
	for _, flag := range []string{
		"--listen-client-urls=https://0.0.0.0:2379", "--listen-peer-urls=http://127.0.0.1:2380",
		"--client-cert-auth=true", "--trusted-ca-file=/etc/detcd/source/ca.crt",
	} {
		if !slices.Contains(source.Spec.Containers[0].Command, flag) {
			t.Errorf("the source lacks %s", flag)
		}
	}
	if key := all.sourceSecret.Data["tls.key"]; bytes.Equal(key, manifests(t, restoring, false).sourceSecret.Data["tls.key"]) {
		t.Error("two restores have the same key")
	}
	policy := all.sourceNetwork.Spec
	admitted := policy.Ingress[0].From[0].PodSelector.MatchLabels
	if !contains(source.Labels, policy.PodSelector.MatchLabels) || contains(all.members.Spec.Template.Labels, admitted) ||
		!contains(all.restore["detcd-restore"].Spec.Template.Labels, admitted) {
		t.Errorf("policy %v", policy)
	}
	if contains(source.Labels, all.members.Spec.Selector.MatchLabels) {
		t.Error("the client Service leads to the source")
	}
}

func TestInstallationCannotRestore(t *testing.T) {
	if _, err := rendered(t, restoring, true); err == nil {
		t.Error("restore.args was accepted although no volume exists")
	}
}
