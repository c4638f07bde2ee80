package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	podsPerNode = 10
	namespaces  = 20
	nodeLeases  = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
)

// A fleet makes the API calls of a number of nodes, at a fixed rate.
type fleet struct {
	name  string
	api   *apiServer
	nodes int

	mutex sync.Mutex
	calls callLog
	// pods has the names of the pods that must exist.
	pods map[string]bool
}

type callLog struct {
	latenciesMs []float64
	failed      int
}

// takeCalls returns the calls that have ended since it was last called.
func (f *fleet) takeCalls() (calls callLog) {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	calls, f.calls = f.calls, callLog{}
	return calls
}

// call retries after a second, as a controller does. Each attempt counts as a call.
func (f *fleet) call(method, path, body string) []byte {
	for attempt := range 120 {
		began := time.Now()
		status, response := f.api.send(method, path, body)
		// An attempt that failed may have been applied.
		isRepeat := attempt > 0 && (method == http.MethodPost && status == http.StatusConflict || method == http.MethodDelete && status == http.StatusNotFound)
		succeeded := status/100 == 2 || isRepeat
		f.mutex.Lock()
		f.calls.latenciesMs = append(f.calls.latenciesMs, time.Since(began).Seconds()*1000)
		if !succeeded {
			f.calls.failed++
		}
		f.mutex.Unlock()
		if succeeded {
			return response
		}
		progress("%s: %s %s: %d %.200s", f.name, method, path, status, response)
		time.Sleep(time.Second)
	}
	panic(fmt.Sprintf("%s: %s %s keeps failing", f.name, method, path))
}

func namespaceOf(node int) string { return fmt.Sprint("/api/v1/namespaces/team-", node%namespaces) }

func podName(node, serial int) string { return fmt.Sprintf("pod-%d-%d", node, serial) }

// repeated joins count copies of a JSON element, each with its number.
func repeated(count int, format string) string {
	elements := make([]string, count)
	for i := range elements {
		elements[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(elements, ",")
}

var (
	podContainer = `{"name": "app", "image": "registry.test/app:1", "env": [` + repeated(20, `{"name": "SETTING_%[1]d", "value": "https://service-%[1]d.team.svc"}`) + `]}`
	nodeImages   = repeated(30, `{"names": ["registry.test/team/application-%[1]d@sha256:%064[1]d"], "sizeBytes": 100000000}`)
)

func (f *fleet) populate() {
	for i := range namespaces {
		f.call(http.MethodPost, "/api/v1/namespaces", fmt.Sprintf(`{"metadata": {"name": "team-%d"}}`, i))
	}
	parallel(8, f.nodes, func(node int) {
		f.call(http.MethodPost, "/api/v1/nodes", fmt.Sprintf(`{"metadata": {"name": "node-%d"}, "status": {"images": [%s]}}`, node, nodeImages))
		f.call(http.MethodPost, nodeLeases, fmt.Sprintf(`{"metadata": {"name": "node-%d"}, "spec": {"leaseDurationSeconds": 40}}`, node))
		for serial := range podsPerNode {
			f.createPod(node, serial)
		}
	})
}

func (f *fleet) createPod(node, serial int) {
	name := podName(node, serial)
	f.call(http.MethodPost, namespaceOf(node)+"/pods",
		fmt.Sprintf(`{"metadata": {"name": %q}, "spec": {"nodeName": "node-%d", "containers": [%s]}}`, name, node, podContainer))
	f.mutex.Lock()
	defer f.mutex.Unlock()
	f.pods[name] = true
}

// replacePod deletes the node's oldest pod, and takes a new one through its start.
func (f *fleet) replacePod(node, oldest int) {
	namespace, name := namespaceOf(node), podName(node, oldest+podsPerNode)
	f.call(http.MethodDelete, namespace+"/pods/"+podName(node, oldest)+"?gracePeriodSeconds=0", "")
	f.mutex.Lock()
	delete(f.pods, podName(node, oldest))
	f.mutex.Unlock()
	f.createPod(node, oldest+podsPerNode)
	for i, reason := range []string{"Pulled", "Started"} {
		f.call(http.MethodPost, namespace+"/events", fmt.Sprintf(`{"metadata": {"name": "%[1]s.%[2]d"}, "reason": %[3]q, "type": "Normal",
			"message": "%[3]s the container of %[1]s", "involvedObject": {"kind": "Pod", "namespace": "team-%[4]d", "name": %[1]q}}`, name, i, reason, node%namespaces))
		f.call(http.MethodPatch, namespace+"/pods/"+name+"/status",
			fmt.Sprintf(`{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": %q}]}}`, []string{"False", "True"}[i]))
	}
}

// list reads a collection in pages, and returns the names of its objects.
func (f *fleet) list(path string) (names []string) {
	for token := ""; ; {
		var page struct {
			Metadata struct{ Continue string }
			Items    []struct{ Metadata struct{ Name string } }
		}
		check(json.Unmarshal(f.call(http.MethodGet, path+"?limit=500&continue="+url.QueryEscape(token), ""), &page))
		for _, item := range page.Items {
			names = append(names, item.Metadata.Name)
		}
		if token = page.Metadata.Continue; token == "" {
			return names
		}
	}
}

// run returns when ctx is done and the last call has ended. Work that is late catches up, so each store is offered the same calls.
func (f *fleet) run(ctx context.Context) {
	var workers sync.WaitGroup
	began := time.Now()
	every := func(period time.Duration, phase float64, work func(round int)) {
		workers.Go(func() {
			for round := 0; sleep(ctx, time.Until(began.Add(time.Duration((float64(round)+phase)*float64(period))))); round++ {
				work(round)
			}
		})
	}
	for node := range f.nodes {
		phase := float64(node) / float64(f.nodes)
		every(10*time.Second, phase, func(int) {
			f.call(http.MethodPatch, fmt.Sprint(nodeLeases, "/node-", node),
				fmt.Sprintf(`{"spec": {"renewTime": %q}}`, time.Now().UTC().Format("2006-01-02T15:04:05.000000Z")))
		})
		every(time.Minute, 1-phase, func(int) {
			f.call(http.MethodPatch, fmt.Sprint("/api/v1/nodes/node-", node, "/status"),
				fmt.Sprintf(`{"status": {"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": %q}]}}`, time.Now().UTC().Format(time.RFC3339)))
		})
		every(time.Minute, phase, func(round int) { f.replacePod(node, round) })
	}
	every(5*time.Second, 0, func(round int) { f.list(namespaceOf(round) + "/pods") })
	// The API server does not cache events, so the store serves these lists.
	every(5*time.Second, 0.5, func(round int) { f.list(namespaceOf(round) + "/events") })
	workers.Wait()
}

// requirePods checks that every acknowledged creation and deletion has lasted.
func (f *fleet) requirePods() {
	found, expected := slices.Sorted(slices.Values(f.list("/api/v1/pods"))), slices.Sorted(maps.Keys(f.pods))
	if !slices.Equal(found, expected) {
		panic(fmt.Sprintf("%s: the %d pods that are listed are not the %d that were acknowledged", f.name, len(found), len(expected)))
	}
}

// sleep returns false if ctx is done.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err() == nil
}
