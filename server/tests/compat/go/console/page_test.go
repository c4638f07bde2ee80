package console

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto"
	"github.com/chromedp/chromedp"
)

// page is the console in a browser without a window.
type page struct {
	t   *testing.T
	ctx context.Context
}

// open starts a browser of its own and shows what is at the URL.
func open(t *testing.T, url string) *page {
	t.Helper()
	path, err := exec.LookPath("chromium")
	if err != nil {
		t.Fatal(err)
	}
	options := []chromedp.ExecAllocatorOption{
		chromedp.ExecPath(path), chromedp.UserDataDir(t.TempDir()), chromedp.Headless, chromedp.DisableGPU, chromedp.NoFirstRun,
		chromedp.WindowSize(1180, 900), chromedp.Flag("disable-dev-shm-usage", true), chromedp.Flag("disable-quic", true),
		chromedp.Flag("disable-background-networking", true), chromedp.Flag("disable-component-update", true),
		chromedp.Flag("disable-sync", true),
	}
	if os.Geteuid() == 0 {
		// Chromium refuses to be root's in its sandbox.
		options = append(options, chromedp.NoSandbox)
	}
	ctx, cancel := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	ctx, cancel = context.WithTimeout(ctx, 10*time.Minute)
	t.Cleanup(cancel)
	p := &page{t, ctx}
	p.do("open", chromedp.Navigate(url))
	return p
}

func (p *page) do(what string, steps ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	if err := chromedp.Do(p.ctx, steps...); err != nil {
		p.t.Fatalf("%s: %v", what, err)
	}
}

func evaluate[T any](p *page, expression string) (T, error) {
	return chromedp.Run(p.ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
}

// ask is what an expression of JavaScript says.
func ask[T any](p *page, expression string) T {
	p.t.Helper()
	said, err := evaluate[T](p, expression)
	if err != nil {
		p.t.Fatalf("%s: %v", expression, err)
	}
	return said
}

// until waits for an expression to hold. What is seen instead is told.
func (p *page) until(expression string) {
	p.t.Helper()
	for deadline := time.Now().Add(bound); ; time.Sleep(20 * time.Millisecond) {
		holds, err := evaluate[bool](p, "Boolean("+expression+")")
		// A page that is loaded anew takes the question with it: Chromium refuses what was asked of the old one.
		var refused *cdproto.Error
		if err != nil && !errors.As(err, &refused) {
			p.t.Fatalf("%s: %v", expression, err)
		}
		if holds {
			return
		}
		if time.Now().After(deadline) {
			p.t.Fatalf("never came true: %s (%v)\nThe page says:\n%s", expression, err, ask[string](p, "document.body.innerText"))
		}
	}
}

// says waits for a text to be seen in the first element that a selector finds.
func (p *page) says(selector, text string) {
	p.t.Helper()
	p.until("document.querySelector(" + quoted(selector) + ")?.innerText.includes(" + quoted(text) + ")")
}

// press types on the keyboard, wherever the focus is.
func (p *page) press(keys string) {
	p.t.Helper()
	p.do("press "+keys, chromedp.KeyEvent(keys))
}

// fillIn writes into the field of a form and sends it.
func (p *page) fillIn(field, text string) {
	p.t.Helper()
	p.do("fill in "+field, chromedp.SetValue(field, ""), chromedp.SendKeys(field, text+"\r"))
}

func quoted(text string) string {
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`, "\n", `\n`).Replace(text) + "'"
}
