package chart

import (
	"slices"
	"testing"
)

func TestArchiverWritesToAVolumeByDefault(t *testing.T) {
	all := install(t, "backup: {continuous: {enabled: true}}")
	pod := all.archiver.Spec.Template.Spec
	if len(all.backups) != 0 || pod.Volumes[1].PersistentVolumeClaim.ClaimName != all.claims[0].Name {
		t.Errorf("%d jobs, volumes %v", len(all.backups), pod.Volumes)
	}
	if !slices.Contains(pod.Containers[0].Command, "--archive=/backups/archive") {
		t.Errorf("command %v", pod.Containers[0].Command)
	}
	if contains(all.archiver.Spec.Template.Labels, all.members.Spec.Selector.MatchLabels) {
		t.Error("the archiver has the labels of a member")
	}
}

func TestArchiverWithS3AuthTLSAndMonitoring(t *testing.T) {
	all := install(t, `backup: {userSecretName: root, continuous: {enabled: true, archive: "s3://b/p", s3SecretName: s3}}
tls: {clients: {secretName: tls}}
serviceMonitor: {enabled: true}`)
	container := all.archiver.Spec.Template.Spec.Containers[0]
	for _, flag := range []string{"--archive=s3://b/p", "--from=https://detcd.ns.svc:2379", "--from-key=/etc/detcd/clients/tls.key"} {
		if !slices.Contains(container.Command, flag) {
			t.Errorf("%s is not in %v", flag, container.Command)
		}
	}
	if len(all.claims) != 0 || len(all.monitors) != 2 || container.EnvFrom[0].SecretRef.Name != "s3" || len(container.Env) != 3 {
		t.Errorf("%d claims, %d monitors, container %v", len(all.claims), len(all.monitors), container)
	}
}
