package console

import (
	"context"
	"flag"
	"fmt"
	"math"
	"os"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"go.etcd.io/etcd/client/v3"
)

var picture = flag.String("picture", "", "write the picture of the README to this file")

// TestPicture takes the picture of a member at work, if it is asked for.
func TestPicture(t *testing.T) {
	if *picture == "" {
		t.Skip("no -picture FILE")
	}
	members := startAll(t, []string{"bergen", "lisbon", "piraeus"})
	leader := members[0]
	for _, m := range members {
		m.do("status", func(ctx context.Context) error {
			status, err := m.Status(ctx, m.url)
			if err == nil && status.Leader == status.Header.MemberId {
				leader = m
			}
			return err
		})
	}
	p := open(t, leader.url+"/console/")
	p.do("a sharp picture", chromedp.EmulateViewport(1180, 690, chromedp.EmulateScale(2)))
	if _, err := chromedp.Call(p.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: "light"}},
	}); err != nil {
		t.Fatal(err)
	}
	work(t, leader, 90*time.Second)
	taken, err := chromedp.Run(p.ctx, chromedp.CaptureScreenshot())
	if err == nil {
		err = os.WriteFile(*picture, taken, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// work has clients put, get and watch for a while, now more and now less.
func work(t *testing.T, m *member, length time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), length)
	defer cancel()
	began := time.Now()
	for client := range 16 {
		go func() {
			for i := 0; ctx.Err() == nil; i++ {
				key := fmt.Sprintf("ship/%02d/%05d", client, i%1_000)
				_, _ = m.Put(ctx, key, fmt.Sprintf("%0300d", i))
				_, _ = m.Get(ctx, key)
				_, _ = m.Get(ctx, key)
				now := time.Since(began).Seconds()
				pause := 1.5 + math.Sin(now/7) + 0.4*math.Sin(now/2.3)
				time.Sleep(time.Duration(pause * float64(20*time.Millisecond)))
			}
		}()
	}
	for range m.Watch(ctx, "ship/", clientv3.WithPrefix()) {
	}
}
