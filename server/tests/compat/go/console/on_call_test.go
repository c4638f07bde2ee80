package console

import (
	"context"
	varint "encoding/binary"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var screenshots = flag.String("screenshots", "", "write screenshots of the tested views to this directory")

func (p *page) screenshot(name string) {
	p.t.Helper()
	if *screenshots == "" {
		return
	}
	taken, err := chromedp.Run(p.ctx, chromedp.CaptureScreenshot())
	if err == nil {
		err = os.WriteFile(filepath.Join(*screenshots, name+".png"), taken, 0o644)
	}
	if err != nil {
		p.t.Fatal(err)
	}
}

// click clicks the first element with this selector whose text contains label.
func (p *page) click(selector, label string) {
	p.t.Helper()
	found := fmt.Sprintf("Array.from(document.querySelectorAll(%s)).find((one) => one.innerText.includes(%s))", quoted(selector), quoted(label))
	// A closed dialog stays in the page until its close event, and would have the same ID as the next one.
	p.until("!document.querySelector('#change:not([open])')")
	p.until(found)
	ask[bool](p, found+".click(), true")
}

func (p *page) navigate(hash string) {
	p.t.Helper()
	ask[string](p, "location.hash = "+quoted(hash))
}

// field encodes a length-delimited protobuf field.
func field(number uint64, parts ...string) string {
	content := strings.Join(parts, "")
	return string(varint.AppendUvarint(varint.AppendUvarint(nil, number<<3|2), uint64(len(content)))) + content
}

func pod(image string) string {
	created := field(8, string(varint.AppendUvarint([]byte{8}, 1_700_000_000)))
	metadata := field(1, field(1, "web-0"), field(2), field(3, "shop"), created, field(11, field(1, "app"), field(2, "<b>web</b>")))
	spec := field(2, field(2, field(1, "nginx"), field(2, image)), field(3, "Always"), field(99, field(1, "unknown")))
	return "k8s\x00" + field(1, field(1, "v1"), field(2, "Pod")) + field(2, metadata, spec)
}

// The scenarios share a browser, whose start takes longer than they do.
func TestOnCallViews(t *testing.T) {
	m := start(t)
	m.fill(20_000, "/registry/events/%05d")
	for range 20 {
		m.put("/app/state", strings.Repeat("x", 500_000))
	}
	m.put("/registry/pods/shop/web-0", pod("nginx:1"))
	m.put("/registry/pods/shop/web-0", pod("nginx:2"))
	var lease clientv3.LeaseID
	m.do("grant", func(ctx context.Context) error {
		granted, err := m.Grant(ctx, 1000)
		if err == nil {
			lease = granted.ID
		}
		return err
	})
	m.put("/app/config", `{"id":12345678901234567890,"tags":[],"a":{"b":"x, {y}"}}`, clientv3.WithLease(lease))
	p := open(t, m.url+"/console/")
	p.says("#quota", "of 2.0 GiB")
	p.screenshot("overview")

	checkTreeAndValues(p)
	checkSearch(p)
	checkEditing(p, m, lease)
	checkCreatingAndRestoring(p)
	checkNames(p, m)
	checkWatchCounterAndLoad(p, m)
	p.navigate("#doctor")
	p.says("#findings", "the cluster has one voter")
	p.says("#timings tbody", "leader")
	p.screenshot("doctor")
}

func checkTreeAndValues(p *page) {
	p.click("#quota a", "Usage")
	p.says("#key-tree tbody tr", "/app/")
	p.says("#tree-state", "20,003 keys")
	p.click("#key-tree button", "/registry/")
	p.click("#key-tree a", "pods/shop/web-0")
	p.says("#key", "Kubernetes Pod shop/web-0")
	for _, line := range []string{"image: nginx:2", "app: <b>web</b>", "creationTimestamp: 2023-11-14T22:13:20Z", "#1: unknown"} {
		p.says("#key .value", line)
	}
	p.click("#key summary", "Changes in revision")
	p.says("#key .diff del", "image: nginx:1")
	p.says("#key .diff ins", "image: nginx:2")
	p.click("#key-tree button", "events/")
	p.says("#key-tree tbody", "19,900 smaller ones")
	p.screenshot("tree")
	ask[bool](p, "(order => (order.value = 'name', order.dispatchEvent(new Event('change'))))(document.querySelector('#tree-order'))")
	p.click("#key-tree button", "Show more (19,900 left)")
	p.says("#key-tree tbody", "00199")
}

func checkSearch(p *page) {
	p.fillIn("#browse [name=contains]", "WEB-")
	p.says("#page", "1 to 1 of 1")
	p.says("#key-list tbody", "/registry/pods/shop/web-0")
	p.fillIn("#browse [name=contains]", "99")
	p.says("#page", "1 to 100 of many matches")
}

func checkEditing(p *page, m *member, lease clientv3.LeaseID) {
	p.navigate("#keys?prefix=/app/c")
	p.says("#key-list tbody", fmt.Sprintf("%x", lease))
	p.click("#key-list a", "/app/config")
	p.says("#key .value", "{\n  \"id\": 12345678901234567890,\n  \"tags\": [],\n  \"a\": {\n    \"b\": \"x, {y}\"\n  }\n}")
	edit := func(value string) {
		p.click("#key button", "Edit")
		p.do("type", chromedp.SetValue("#change textarea", value))
		p.click("#change button", "Review")
		p.says("#change .diff", strings.Trim(value, "[]"))
	}
	edit("[1]")
	p.screenshot("edit")
	m.put("/app/config", "concurrent", clientv3.WithLease(lease))
	p.click("#change button", "Save")
	p.says("#change .refusal", "Nothing was written")
	p.click("#change button", "Cancel")
	p.says("#key .value", "concurrent")
	edit("saved")
	p.click("#change button", "Save")
	p.says("#key .value", "saved")
	p.says("#key dl", fmt.Sprintf("%x", lease))

	m.put("/app/config", "newer")
	p.click("#browse button", "Show")
	p.says("#key .value", "newer")
	p.click("#key button", "Delete")
	p.click("#change button", "Delete")
	p.says("#page", "No keys")
	p.click("#key a", "Show its last value")
	p.says("#key .value", "newer")
}

// It starts at the last value of the deleted /app/config.
func checkCreatingAndRestoring(p *page) {
	p.click("#key button", "Restore")
	p.click("#change button", "Restore")
	p.click("#key-list a", "/app/config")
	p.says("#key", "No earlier versions")
	p.says("#key .value", "newer")

	p.click("#browse button", "New key")
	p.do("type", chromedp.SetValue("#change input", "/app/config"), chromedp.SetValue("#change textarea", `{"a": 1,}`))
	p.click("#change button", "Review")
	p.says("#change", "not valid JSON")
	p.click("#change button", "Save anyway")
	p.says("#change .refusal", "already exists")
	p.screenshot("create")
	p.do("type", chromedp.SetValue("#change input", "/app/created"))
	p.click("#change button", "Save anyway")
	p.click("#key-list a", "/app/created")
	p.says("#key .value", `{"a": 1,}`)

	p.navigate("#keys?prefix=/registry/pods/")
	p.click("#key-list a", "web-0")
	p.click("#key .versions button", "Restore")
	p.says("#change .diff ins", "image: nginx:1")
	p.screenshot("restore")
	p.click("#change button", "Restore")
	p.says("#key .value", "image: nginx:1")
}

func checkNames(p *page, m *member) {
	m.put("/names/invoice\u202efdp.exe", "{\"a\": \"\u2067\"}")
	m.put("/names/"+strings.Repeat("long-name-", 6), "")
	p.do("widen", chromedp.EmulateViewport(1920, 900))
	for _, view := range []string{"list", "tree"} {
		p.navigate("#keys?prefix=/names/&view=" + view)
		p.click("#key-"+view+" a", `invoice\u202efdp.exe`)
		p.says("#key .value", `\u2067`)
		p.until(`!/\p{Bidi_Control}/u.test(document.body.innerText)`)
		p.until("document.querySelectorAll('#key-" + view + " tbody tr').values().every((row) => row.offsetHeight < 45)")
	}
	p.screenshot("names")
}

func checkWatchCounterAndLoad(p *page, m *member) {
	p.navigate("#watch")
	p.fillIn("#follow input", "/hot/")
	p.says("#watch-state", "Watching")
	m.fill(100, "/hot/keys/%d")
	m.put("/hot/last", "")
	p.says("#watch-state", "Events: 101.")
	p.navigate("#load")
	ctx, cancel := context.WithCancel(p.t.Context())
	defer cancel()
	go func() {
		for ctx.Err() == nil {
			_, _ = m.Put(ctx, "/hot/keys/0", "")
		}
	}()
	p.says("#load-prefixes tbody tr", "/hot/keys/")
	p.says("#load-clients tbody tr", "127.0.0.1")
	p.says("#no-lag", "No watcher")
	p.screenshot("load")
}

func TestWithAuthAndNoQuorumThePageExplainsIt(t *testing.T) {
	members := startAll(t, []string{"harbour", "island", "lagoon"}, "--bcrypt-cost=4")
	m := members[0]
	m.do("enable auth", func(ctx context.Context) error {
		_, _ = m.UserAdd(ctx, "root", "hush")
		_, _ = m.UserGrantRole(ctx, "root", "root")
		_, err := m.AuthEnable(ctx)
		return err
	})
	members[1].end()
	members[2].end()
	p := open(t, m.url+"/console/")
	p.until("!document.querySelector('#no-quorum').hidden")
	p.do("reload", chromedp.Reload())
	p.says("#no-quorum", "logins fail")
	p.until("document.querySelector('#members tbody').innerText.match(/unreachable/g)?.length === 2")
	p.says("#quota", "of 2.0 GiB")
	p.screenshot("no-quorum")
	if ask[bool](p, "document.querySelector('#log-in').open") {
		t.Fatal("the login dialog covers the explanation")
	}
	members[1].again()
	p.until("document.querySelector('#log-in').open && document.querySelector('#no-quorum').hidden")
}
