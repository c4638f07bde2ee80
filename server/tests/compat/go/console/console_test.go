// Package console opens the page that a member serves under /console/ in Chromium, and uses it as people do.
//
//	go test -c -o console.test ./console
//	./console.test -detcd ../../../../target/debug/detcd
//	./console.test -detcd ../../../../target/release/detcd -test.run Picture -picture ../../../../docs/images/console.png
package console

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/v3"
)

func TestItSaysHowTheMemberIs(t *testing.T) {
	m := start(t)
	p := open(t, m.url+"/console")
	p.says("#members tbody", "harbour")
	p.says("#members tbody", "leader")
	p.says("#state", "healthy")
	p.until("document.querySelector('#charts .line').getAttribute('d')")
	elsewhere := ask[[]string](p, `performance.getEntriesByType('resource').map(({ name }) => name)
		.filter((name) => !name.startsWith(location.origin))`)
	if len(elsewhere) != 0 {
		t.Fatalf("loaded from elsewhere: %v", elsewhere)
	}
	m.do("raise an alarm", func(ctx context.Context) error {
		alarm := &etcdserverpb.AlarmRequest{Action: etcdserverpb.AlarmRequest_ACTIVATE, Alarm: etcdserverpb.AlarmType_NOSPACE}
		_, err := etcdserverpb.NewMaintenanceClient(m.ActiveConnection()).Alarm(ctx, alarm)
		return err
	})
	p.says("#alarms", "detcd ctl alarm disarm")
	p.says("#state", "ALARM NOSPACE")
}

func TestAllMembersAreOnOnePage(t *testing.T) {
	members := startAll(t, []string{"harbour", "island", "lagoon"})
	p := open(t, members[0].url+"/console/")
	row := func(number int) string { return fmt.Sprintf("#members tbody tr:nth-child(%d)", number) }
	for number, name := range []string{"harbour", "island", "lagoon"} {
		p.says(row(number+1), name)
	}
	// Name, role, term, lag, health: of each, and all are of one term.
	const cells = `Array.from(document.querySelectorAll('#members tbody tr'), (row) => row.cells[%d].innerText).join()`
	p.until(fmt.Sprintf(cells, 4) + " === 'healthy,responding,responding'")
	p.until(fmt.Sprintf(`/^([1-9]\d*),\1,\1$/.test(%s)`, fmt.Sprintf(cells, 2)))
	p.until(fmt.Sprintf(cells, 3) + " === '0,0,0'")
	members[2].end()
	p.says(row(3), "unreachable")
	p.says(row(2), "responding")
	members[2].again()
	p.until(fmt.Sprintf(cells, 4) + " === 'healthy,responding,responding'")
}

func TestAMemberWithoutAQuorumStillTellsWhatItHas(t *testing.T) {
	members := startAll(t, []string{"harbour", "island", "lagoon"})
	members[0].put("port", "open")
	// Of this member itself, so that it has the key.
	members[0].do("read", func(ctx context.Context) error {
		_, err := members[0].Get(ctx, "port")
		return err
	})
	members[1].end()
	members[2].end()
	p := open(t, members[0].url+"/console/")
	p.says("#state", "RAFT NO LEADER")
	p.until("document.querySelector('#charts .line').getAttribute('d')")
	ask[string](p, "location.hash = '#keys'")
	p.says("#page", "1 to 1 of 1, local data that may be stale")
}

func TestAHundredThousandKeysArePages(t *testing.T) {
	const count = 100_000
	m := start(t)
	m.fill(count, "key/%06d")
	p := open(t, m.url+"/console/#keys")
	p.says("#page", "1 to 100 of 100,000")
	// All pages, as fast as they come: to draw each would take a minute.
	listed := ask[[]string](p, `(async () => {
		const keys = [];
		document.body.hidden = true;
		const [page, next] = [document.querySelector('#page'), document.querySelector('#page-after')];
		for (;;) {
			keys.push(...Array.from(document.querySelectorAll('#key-list tbody a'), (link) => link.textContent));
			if (next.getAttribute('aria-disabled') === 'true') break;
			const before = page.textContent;
			next.click();
			while (page.textContent === before) await new Promise((resolve) => setTimeout(resolve, 1));
		}
		document.body.hidden = false;
		return keys;
	})()`)
	if len(listed) != count {
		t.Fatalf("%d keys were listed", len(listed))
	}
	for i, key := range listed {
		if key != fmt.Sprintf("key/%06d", i) {
			t.Fatalf("key %d is %s", i, key)
		}
	}
	p.do("go back", chromedp.Click("#page-before"))
	p.says("#page", "99,801 to 99,900 of 100,000")
	p.fillIn("#browse input", "key/0421")
	p.says("#page", "1 to 100 of 100")
}

func TestWhateverAKeyHoldsIsShownAsSuch(t *testing.T) {
	m := start(t)
	const trap = "<img src=x onerror=document.title='run'>"
	for version := range 25 {
		m.put("odd/"+trap, fmt.Sprintf("%s %d", trap, version))
	}
	m.put("odd/\xff\x00", strings.Repeat("long ", 1000))
	p := open(t, m.url+"/console/#keys?prefix=odd/")
	p.says("#key-list", trap)
	p.says("#key-list", "6f 64 64 2f ff 00")
	p.do("open the first", chromedp.Click("#key-list a"))
	p.says("#key .value", trap+" 24")
	p.says("#key .versions", trap+" 14")
	p.do("go on", chromedp.Click("#key .versions ~ button"))
	p.says("#key .versions", trap+" 4")
	p.do("go on", chromedp.Click("#key .versions ~ button"))
	p.says("#key .versions", trap+" 0")
	p.says("#key", "Created at revision 2.")
	p.do("open the other", chromedp.Click("#key-list tr:last-child a"))
	p.do("see all", chromedp.Click("#key .value button"))
	p.until("document.querySelector('#key .value').textContent.length === 5000")
	if title := ask[string](p, "document.title"); strings.Contains(title, "run") {
		t.Fatal("a value ran as a script")
	}
}

func TestAWatchGoesOnAfterARestart(t *testing.T) {
	m := start(t)
	p := open(t, m.url+"/console/#watch")
	p.fillIn("#follow input", "ship/")
	p.says("#watch-state", "Watching")
	m.put("ship/one", "sails")
	m.put("harbour", "is not watched")
	p.says("#events tbody", "ship/one")
	m.end()
	p.says("#watch-state", "unreachable")
	p.says("#state", "unreachable")
	m.again()
	// Perhaps before the page is back: it is told all the same.
	m.put("ship/two", "anchors")
	m.do("delete", func(ctx context.Context) error {
		_, err := m.Delete(ctx, "ship/one")
		return err
	})
	p.until("document.querySelectorAll('#events tbody tr').length === 3")
	p.says("#events tbody", "ship/two")
	p.says("#events tbody tr", "delete")
	p.says("#state", "healthy")
	// What was deleted can still be read.
	p.do("open what was deleted", chromedp.Click("#events tbody a"))
	p.says("#key .value", "sails")
}

func TestLeasesCountDown(t *testing.T) {
	m := start(t)
	m.do("grant", func(ctx context.Context) error {
		lease, err := m.Grant(ctx, 1000)
		if err == nil {
			_, err = m.Put(ctx, "held", "for a while", clientv3.WithLease(lease.ID))
		}
		return err
	})
	p := open(t, m.url+"/console/#leases")
	p.says("#lease-list tbody", "1,000 s")
	p.says("#lease-list tbody", "16 min")
	p.do("see its keys", chromedp.Click("#lease-list summary"))
	p.says("#lease-list li", "held")
}

func TestItAsksForAPassword(t *testing.T) {
	m := start(t, "--bcrypt-cost=4")
	m.put("secret", "treasure")
	m.do("turn auth on", func(ctx context.Context) error {
		if _, err := m.UserAdd(ctx, "root", "hush"); err != nil {
			return err
		}
		if _, err := m.UserGrantRole(ctx, "root", "root"); err != nil {
			return err
		}
		_, err := m.AuthEnable(ctx)
		return err
	})
	p := open(t, m.url+"/console/#keys")
	p.until("document.querySelector('#log-in').open")
	p.says("#page", "Cannot list keys")
	logIn := func(password string) {
		p.fillIn("#log-in [name=name]", "root")
		p.fillIn("#log-in [name=password]", password)
	}
	logIn("loud")
	p.says("#log-in .refusal", "authentication failed")
	logIn("hush")
	p.until("!document.querySelector('#log-in').open")
	p.says("#key-list tbody", "secret")
	// A member that was started again knows no token of before.
	m.end()
	m.again()
	p.until("document.querySelector('#log-in').open")
	logIn("hush")
	p.until("!document.querySelector('#log-in').open")
	p.do("log out", chromedp.Click("#log-in-or-out"))
	p.until("document.querySelector('#log-in')?.open")
	if seen := ask[string](p, "document.body.textContent"); strings.Contains(seen, "secret") {
		t.Fatal("what was seen with the password is still there")
	}
}

func TestAKeyboardIsEnough(t *testing.T) {
	m := start(t)
	m.fill(300, "key/%06d")
	p := open(t, m.url+"/console/")
	p.says("#state", "healthy")
	// to goes forward until the focus is where it is wanted.
	to := func(selector string) {
		t.Helper()
		for range 150 {
			if ask[bool](p, "document.activeElement.matches("+quoted(selector)+")") {
				return
			}
			p.press("\t")
		}
		t.Fatalf("the focus never comes to %s", selector)
	}
	// What is new is drawn around the focus.
	to("#members a")
	p.until("document.querySelector('#charts .line').getAttribute('d')")
	drawn := ask[string](p, "document.querySelector('#charts .line').getAttribute('d')")
	p.until("document.querySelector('#charts .line').getAttribute('d') !== " + quoted(drawn))
	p.until("document.activeElement.matches('#members a')")
	to("nav a[href='#keys']")
	p.press("\r")
	p.says("#page", "1 to 100 of 300")
	to("#browse input")
	p.press("key/0001\r")
	p.says("#page", "1 to 100 of 100")
	to("#key-list tr:nth-child(3) a")
	p.press("\r")
	p.says("#key .value", "value 102")
	p.until("document.activeElement.matches('#key h2')")
	p.press("\u001b")
	p.until("document.querySelector('#key').hidden && document.activeElement.textContent === 'key/000102'")
	p.do("reload", chromedp.Reload())
	to("nav a[href='#watch']")
	p.press("\r")
	to("#follow input")
	p.press("key/\r")
	p.says("#watch-state", "Watching")
	m.put("key/new", "seen")
	p.says("#events tbody", "key/new")
	to("#stop")
	p.press("\r")
	p.says("#watch-state", "Stopped. Events: 1.")
}
