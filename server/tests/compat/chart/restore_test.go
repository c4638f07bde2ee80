package chart

import (
	"slices"
	"testing"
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

func TestRestoreHasTheFirstMembersFlagsAndVolume(t *testing.T) {
	all := manifests(t, restoring, false)
	pod := all.restore.Spec.Template.Spec
	expected := slices.Concat([]string{"--archive=/backups/archive", "--"}, all.members.Spec.Template.Spec.Containers[0].Args)
	if !slices.Equal(pod.Containers[0].Args, expected) {
		t.Errorf("arguments %v", pod.Containers[0].Args)
	}
	var claims []string
	for _, volume := range pod.Volumes {
		if claim := volume.PersistentVolumeClaim; claim != nil {
			claims = append(claims, claim.ClaimName)
		}
	}
	if !slices.Equal(claims, []string{"data-detcd-0", "backups"}) {
		t.Errorf("claims %v", claims)
	}
}

func TestInstallationCannotRestore(t *testing.T) {
	if _, err := rendered(t, restoring, true); err == nil {
		t.Error("restore.args was accepted although no volume exists")
	}
}
