// The Helm chart in server/dist/helm/detcd, rendered as Helm does it and read as Kubernetes reads it: a field that is misspelled or in
// the wrong place is an error. What members are told must fit together, and fit what `detcd` takes.
package chart

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"helm.sh/helm/v3/pkg/chart/loader"
	"helm.sh/helm/v3/pkg/chartutil"
	"helm.sh/helm/v3/pkg/engine"
	"helm.sh/helm/v3/pkg/lint"
	"helm.sh/helm/v3/pkg/lint/support"
	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	rbac "k8s.io/api/rbac/v1"
	"sigs.k8s.io/yaml"
)

const chart = "../../../dist/helm/detcd"

// What the chart uses of this kind, whose own types would bring an operator along.
type serviceMonitor struct {
	APIVersion, Kind string
	Metadata         struct {
		Name   string
		Labels map[string]string
	}
	Spec struct {
		Selector  struct{ MatchLabels map[string]string }
		Endpoints []struct{ Port, Interval string }
	}
}

// All manifests of a release, by kind.
type release struct {
	members  apps.StatefulSet
	services []core.Service
	config   core.ConfigMap
	budget   policy.PodDisruptionBudget
	network  networking.NetworkPolicy
	claims   []core.PersistentVolumeClaim
	backups  []batch.CronJob
	monitors []serviceMonitor
	archiver apps.Deployment
	gate     apps.Deployment
	rollout  batch.Job
	// The Jobs of a restore, by name, and what they fetch from.
	restore       map[string]batch.Job
	source        apps.Deployment
	sourceNetwork networking.NetworkPolicy
	sourceSecret  core.Secret
}

func values(t *testing.T, text string) map[string]any {
	t.Helper()
	values, err := chartutil.ReadValues([]byte("image: {repository: registry/detcd}\n" + text))
	if err != nil {
		t.Fatal(err)
	}
	return values
}

// The values are held against the schema, too.
func rendered(t *testing.T, text string, isInstall bool) (map[string]string, error) {
	t.Helper()
	loaded, err := loader.Load(chart)
	if err != nil {
		t.Fatal(err)
	}
	options := chartutil.ReleaseOptions{Name: "detcd", Namespace: "ns", IsInstall: isInstall, IsUpgrade: !isInstall}
	all, err := chartutil.ToRenderValues(loaded, values(t, text), options, chartutil.DefaultCapabilities)
	if err != nil {
		return nil, err
	}
	return engine.Render(loaded, all)
}

func read[T any](t *testing.T, manifest string) T {
	t.Helper()
	var object T
	if err := yaml.UnmarshalStrict([]byte(manifest), &object); err != nil {
		t.Fatalf("%v in\n%s", err, manifest)
	}
	return object
}

func install(t *testing.T, text string) release {
	t.Helper()
	return manifests(t, text, true)
}

func manifests(t *testing.T, text string, isInstall bool) release {
	t.Helper()
	files, err := rendered(t, text, isInstall)
	if err != nil {
		t.Fatal(err)
	}
	all := release{restore: map[string]batch.Job{}}
	for name, file := range files {
		if !strings.HasSuffix(name, ".yaml") {
			continue
		}
		for _, manifest := range strings.Split(file, "\n---\n") {
			var head struct{ Kind string }
			if err := yaml.Unmarshal([]byte(manifest), &head); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			switch head.Kind {
			case "":
			case "StatefulSet":
				all.members = read[apps.StatefulSet](t, manifest)
			case "Deployment":
				if strings.HasSuffix(name, "install.yaml") {
					all.gate = read[apps.Deployment](t, manifest)
				} else if strings.HasSuffix(name, "restore-source.yaml") {
					all.source = read[apps.Deployment](t, manifest)
				} else {
					all.archiver = read[apps.Deployment](t, manifest)
				}
			case "Service":
				all.services = append(all.services, read[core.Service](t, manifest))
			case "ConfigMap":
				all.config = read[core.ConfigMap](t, manifest)
			case "PodDisruptionBudget":
				all.budget = read[policy.PodDisruptionBudget](t, manifest)
			case "NetworkPolicy":
				if strings.HasSuffix(name, "restore-source.yaml") {
					all.sourceNetwork = read[networking.NetworkPolicy](t, manifest)
				} else {
					all.network = read[networking.NetworkPolicy](t, manifest)
				}
			case "Secret":
				all.sourceSecret = read[core.Secret](t, manifest)
			case "PersistentVolumeClaim":
				all.claims = append(all.claims, read[core.PersistentVolumeClaim](t, manifest))
			case "Job":
				if strings.HasSuffix(name, "restore.yaml") {
					job := read[batch.Job](t, manifest)
					all.restore[job.Name] = job
				} else {
					all.rollout = read[batch.Job](t, manifest)
				}
			case "ServiceAccount":
				read[core.ServiceAccount](t, manifest)
			case "Role":
				read[rbac.Role](t, manifest)
			case "RoleBinding":
				read[rbac.RoleBinding](t, manifest)
			case "CronJob":
				all.backups = append(all.backups, read[batch.CronJob](t, manifest))
			case "ServiceMonitor":
				all.monitors = append(all.monitors, read[serviceMonitor](t, manifest))
			default:
				t.Fatalf("%s: a %s, which nobody looks at", name, head.Kind)
			}
		}
	}
	return all
}

// The flags of a member, as they are when its container starts.
func (all release) flags(t *testing.T, pod string) map[string]string {
	t.Helper()
	container := all.members.Spec.Template.Spec.Containers[0]
	variables := map[string]string{}
	for _, variable := range container.Env {
		switch from := variable.ValueFrom; {
		case from == nil:
		case from.ConfigMapKeyRef != nil && from.ConfigMapKeyRef.Name == all.config.Name:
			variables[variable.Name] = all.config.Data[from.ConfigMapKeyRef.Key]
		case from.FieldRef != nil && from.FieldRef.FieldPath == "metadata.name":
			variables[variable.Name] = pod
		}
	}
	flags := map[string]string{}
	for _, word := range container.Args {
		for name, value := range variables {
			word = strings.ReplaceAll(word, "$("+name+")", value)
		}
		flag, value, _ := strings.Cut(word, "=")
		if strings.Contains(value, "$(") || value == "" {
			t.Errorf("%s has no value: %q", flag, value)
		}
		flags[flag] = value
	}
	return flags
}

func contains(all, some map[string]string) bool {
	for name, value := range some {
		if all[name] != value {
			return false
		}
	}
	return len(some) > 0
}

// What holds whatever the values are.
func check(t *testing.T, all release, count int, clients, peers string) {
	t.Helper()
	spec := all.members.Spec
	pod, container := spec.Template.Spec, spec.Template.Spec.Containers[0]
	if int(*spec.Replicas) != count {
		t.Errorf("%d members expected, %d found", count, *spec.Replicas)
	}

	var cluster []string
	for number := range count {
		cluster = append(cluster, fmt.Sprintf("detcd-%d=%s://detcd-%d.detcd-peers.ns.svc:2380", number, peers, number))
	}
	for number := range count {
		flags := all.flags(t, fmt.Sprintf("detcd-%d", number))
		host := fmt.Sprintf("detcd-%d.detcd-peers.ns.svc", number)
		for flag, expected := range map[string]string{
			"--name":                        fmt.Sprintf("detcd-%d", number),
			"--initial-cluster":             strings.Join(cluster, ","),
			"--initial-cluster-state":       "new",
			"--strict-bootstrap":            "true",
			"--initial-advertise-peer-urls": peers + "://" + host + ":2380",
			"--advertise-client-urls":       clients + "://" + host + ":2379",
			"--listen-peer-urls":            peers + "://0.0.0.0:2380",
			"--listen-client-urls":          clients + "://0.0.0.0:2379",
			"--listen-metrics-urls":         "http://0.0.0.0:2381",
		} {
			if flags[flag] != expected {
				t.Errorf("%s: %q expected, %q found", flag, expected, flags[flag])
			}
		}
		for flag, value := range flags {
			mounted := func(mount core.VolumeMount) bool { return strings.HasPrefix(value, mount.MountPath+"/") }
			if strings.HasPrefix(value, "/") && !slices.ContainsFunc(container.VolumeMounts, mounted) {
				t.Errorf("%s=%s is on no volume", flag, value)
			}
		}
	}

	ports := map[string]int32{}
	for _, port := range container.Ports {
		ports[port.Name] = port.ContainerPort
	}
	for _, asked := range []struct {
		path  string
		probe *core.Probe
	}{{"/livez", container.StartupProbe}, {"/livez", container.LivenessProbe}, {"/readyz", container.ReadinessProbe}} {
		get := asked.probe.HTTPGet
		if get.Path != asked.path || ports[get.Port.String()] != 2381 || get.Scheme != "" {
			t.Errorf("%s on port 2381 is to be asked, not %+v", asked.path, get)
		}
	}

	labels := spec.Template.Labels
	selectors := []map[string]string{
		spec.Selector.MatchLabels, all.budget.Spec.Selector.MatchLabels, all.network.Spec.PodSelector.MatchLabels,
		pod.TopologySpreadConstraints[0].LabelSelector.MatchLabels,
	}
	for _, service := range all.services {
		selectors = append(selectors, service.Spec.Selector)
		for _, port := range service.Spec.Ports {
			if ports[port.TargetPort.String()] != port.Port {
				t.Errorf("port %s of service %s leads elsewhere", port.Name, service.Name)
			}
		}
		if service.Name == spec.ServiceName && (service.Spec.ClusterIP != "None" || !service.Spec.PublishNotReadyAddresses) {
			t.Errorf("members that cannot serve yet do not find each other")
		}
	}
	for _, selector := range selectors {
		if !contains(labels, selector) {
			t.Errorf("%v does not select members, which are %v", selector, labels)
		}
	}

	pods := []core.PodSpec{pod, all.rollout.Spec.Template.Spec, all.gate.Spec.Template.Spec}
	for _, backup := range all.backups {
		pods = append(pods, backup.Spec.JobTemplate.Spec.Template.Spec)
	}
	for _, pod := range pods {
		if !*pod.SecurityContext.RunAsNonRoot {
			t.Error("a pod may run as root")
		}
		for _, container := range append(pod.InitContainers, pod.Containers...) {
			if !*container.SecurityContext.ReadOnlyRootFilesystem {
				t.Errorf("%s can write to its root", container.Name)
			}
			if words := fmt.Sprint(container.Command, container.Args); strings.Contains(strings.ToLower(words), "password") {
				t.Errorf("a secret in an argument of %s: %s", container.Name, words)
			}
			for _, variable := range container.Env {
				if strings.HasSuffix(variable.Name, "PASSWORD") && variable.ValueFrom.SecretKeyRef == nil {
					t.Errorf("%s of %s is no secret", variable.Name, container.Name)
				}
			}
		}
	}
}

func TestThreeMembers(t *testing.T) {
	all := install(t, "")
	check(t, all, 3, "http", "http")
	if len(all.backups)+len(all.claims)+len(all.monitors) > 0 {
		t.Error("nobody asked for backups, or for a ServiceMonitor")
	}
}

func TestOneMember(t *testing.T) { check(t, install(t, "replicaCount: 1"), 1, "http", "http") }

func TestTLS(t *testing.T) {
	all := install(t, "tls: {clients: {secretName: c}, peers: {secretName: p}}\nbackup: {enabled: true}")
	check(t, all, 3, "https", "https")
	flags := all.flags(t, "detcd-0")
	if flags["--client-cert-auth"] != "true" || flags["--peer-client-cert-auth"] != "true" {
		t.Errorf("a certificate is not asked for: %v", flags)
	}
	check(t, install(t, "tls: {peers: {secretName: p}}"), 3, "http", "https")
	check(t, install(t, "tls: {clients: {secretName: c, requireCertificate: false}}"), 3, "https", "http")
}

func TestBackups(t *testing.T) {
	all := install(t, "backup: {enabled: true, keep: 5, userSecretName: root}")
	check(t, all, 3, "http", "http")
	pod := all.backups[0].Spec.JobTemplate.Spec.Template.Spec
	if claim := pod.Volumes[0].PersistentVolumeClaim.ClaimName; claim != all.claims[0].Name {
		t.Errorf("backups go to the volume %s", claim)
	}
	if deadline := all.backups[0].Spec.JobTemplate.Spec.ActiveDeadlineSeconds; deadline == nil || *deadline != 3000 {
		t.Errorf("the job's deadline is %v", deadline)
	}
}

func TestServiceMonitor(t *testing.T) {
	all := install(t, "serviceMonitor: {enabled: true, labels: {release: prometheus}}")
	monitor := all.monitors[0]
	for _, service := range all.services {
		if contains(service.Labels, monitor.Spec.Selector.MatchLabels) != (service.Name == all.members.Spec.ServiceName) {
			t.Errorf("each member is to be asked once; the service %s has the labels %v", service.Name, service.Labels)
		}
	}
}

func variable(all release, name string) core.EnvVar {
	for _, variable := range all.members.Spec.Template.Spec.Containers[0].Env {
		if variable.Name == name {
			return variable
		}
	}
	return core.EnvVar{}
}

func TestOnlyAnInstallationTurnsCompactionOnPressureOn(t *testing.T) {
	for _, c := range []struct {
		text      string
		isInstall bool
		want      string
	}{{"", true, "true"}, {"", false, ""}, {"compactOnPressure: false", true, ""}, {"compactOnPressure: true", false, "true"}} {
		if got := variable(manifests(t, c.text, c.isInstall), "ETCD_COMPACT_ON_PRESSURE").Value; got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestTheRootPasswordComesFromTheSecret(t *testing.T) {
	if found := variable(install(t, ""), "ETCD_ROOT_PASSWORD"); found.Name != "" {
		t.Errorf("set without a Secret: %v", found)
	}
	source := variable(install(t, "auth: {secretName: root}"), "ETCD_ROOT_PASSWORD").ValueFrom.SecretKeyRef
	if source.Name != "root" || source.Key != "password" || source.Optional != nil {
		t.Errorf("got %v", source)
	}
}

func TestMisspelledValuesAreRefused(t *testing.T) {
	for _, text := range []string{"replicas: 5", "replicaCount: 0", "backup: {keep: all}", "tls: {clients: {secret: a}}"} {
		if _, err := rendered(t, text, true); err == nil {
			t.Errorf("taken: %s", text)
		}
	}
}

func TestFlagsAreThere(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	all := install(t, "tls: {clients: {secretName: c}, peers: {secretName: p}}")
	for flag := range all.flags(t, "detcd-0") {
		if works := regexp.MustCompile("(?m)^Works: .*`" + flag + "`"); !works.Match(page) {
			t.Errorf("%s does nothing", flag)
		}
	}
}

func TestHelmHasNothingToSay(t *testing.T) {
	for _, message := range lint.All(chart, values(t, "backup: {enabled: true}"), "ns", true).Messages {
		if message.Severity > support.InfoSev {
			t.Error(message)
		}
	}
}
