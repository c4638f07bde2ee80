package chart

import (
	"slices"
	"testing"

	apps "k8s.io/api/apps/v1"
)

func TestOnlyTheHookRestartsMembers(t *testing.T) {
	all := install(t, "")
	if all.members.Spec.UpdateStrategy.Type != apps.OnDeleteStatefulSetStrategyType {
		t.Errorf("update strategy %v", all.members.Spec.UpdateStrategy)
	}
	if pod := all.rollout.Spec.Template; contains(pod.Labels, all.members.Spec.Selector.MatchLabels) ||
		!slices.Equal(pod.Spec.Containers[0].Command[1:], []string{"util", "rollout", all.members.Name}) {
		t.Errorf("hook %v", pod)
	}
	if deadline := all.rollout.Spec.ActiveDeadlineSeconds; deadline == nil || *deadline != 1800 {
		t.Errorf("deadline %v", deadline)
	}
	if name := install(t, "automaticRollout: false").rollout.Name; name != "" {
		t.Errorf("the disabled hook %s exists", name)
	}
}

func TestOnlyAnInstallationHasTheGate(t *testing.T) {
	all := install(t, "")
	if pod := all.gate.Spec.Template; contains(pod.Labels, all.members.Spec.Selector.MatchLabels) ||
		!slices.Equal(pod.Spec.Containers[0].Command[1:], []string{"util", "rollout", "--release-gate=" + all.gate.Name, all.members.Name}) {
		t.Errorf("gate %v", pod)
	}
	if name := manifests(t, "", false).gate.Name + install(t, "automaticRollout: false").gate.Name; name != "" {
		t.Errorf("the gate %s exists", name)
	}
}

func TestAutoRejoinNeedsOtherMembers(t *testing.T) {
	for text, expected := range map[string]string{"": "true", "autoRejoin: null": "true", "autoRejoin: false": "false", "replicaCount: 1": "false"} {
		if found := install(t, text).config.Data["auto-rejoin"]; found != expected {
			t.Errorf("%q gives %q", text, found)
		}
	}
}
