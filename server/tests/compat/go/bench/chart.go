package main

import (
	"fmt"
	"math"
	"os"
	"strings"
)

type bar struct {
	label string
	ratio float64
}

// writeChart draws each ratio over a grey bar that stands for etcd.
func writeChart(path string, bars []bar) {
	const left, unit, top, step = 210, 440, 44, 28
	var svg strings.Builder
	add := func(format string, arguments ...any) { fmt.Fprintf(&svg, format+"\n", arguments...) }
	add(`<svg xmlns="http://www.w3.org/2000/svg" width="720" height="%d" font-family="sans-serif" font-size="13">`, top+step*len(bars)+8)
	add(`<rect width="100%%" height="100%%" fill="white"/>`)
	add(`<text x="12" y="24" font-weight="bold">CPU time per operation: detcd (blue) relative to etcd (grey).</text>`)
	for i, b := range bars {
		y := top + step*i
		add(`<text x="%d" y="%d" text-anchor="end">%s</text>`, left-10, y+14, b.label)
		add(`<rect x="%d" y="%d" width="%d" height="20" fill="#e3e3e3"/>`, left, y, unit)
		add(`<rect x="%d" y="%d" width="%.0f" height="20" fill="#3b78b5"/>`, left, y, b.ratio*unit)
		add(`<text x="%.0f" y="%d">%.2f</text>`, left+b.ratio*unit+8, y+14, b.ratio)
	}
	add(`</svg>`)
	check(os.WriteFile(path, []byte(svg.String()), 0o644))
}

// writeSoakChart draws one panel per measure over time, with a vertical line at each fault.
func writeSoakChart(path string, soaks []*soak) {
	const left, width, top, height, step = 60, 640, 64, 100, 140
	seconds := soakTime.Seconds() / soakWindows
	panels := []struct {
		title string
		value func(window) float64
	}{
		{"API latency, p99, ms", window.p99Ms},
		{"CPU time, ms per second", func(w window) float64 { return w.cpuSeconds * 1000 / seconds }},
		{"Anonymous memory, MB", func(w window) float64 { return w.memoryMB }},
		{"Device writes, MB/s", func(w window) float64 { return w.writtenMB / seconds }},
	}
	var svg strings.Builder
	add := func(format string, arguments ...any) { fmt.Fprintf(&svg, format+"\n", arguments...) }
	add(`<svg xmlns="http://www.w3.org/2000/svg" width="720" height="%d" font-family="sans-serif" font-size="13">`, top+step*len(panels)-10)
	add(`<rect width="100%%" height="100%%" fill="white"/>`)
	add(`<text x="12" y="24" font-weight="bold">Three members of detcd (blue) and etcd (grey). Vertical lines are faults.</text>`)
	for i, panel := range panels {
		y, highest := top+step*i, 0.0
		for _, s := range soaks {
			for _, w := range s.windows {
				highest = max(highest, panel.value(w))
			}
		}
		highest = math.Ceil(max(highest, 1))
		add(`<text x="%d" y="%d">%s</text>`, left, y-10, panel.title)
		add(`<text x="%[1]d" y="%[2]d" text-anchor="end">%.0[3]f</text><text x="%[1]d" y="%[4]d" text-anchor="end">0</text>`, left-8, y+9, highest, y+height)
		for _, at := range faultTimes() {
			add(`<path d="M%.0f %dv%d" stroke="#ececec"/>`, left+width*at.Seconds()/soakTime.Seconds(), y, height)
		}
		add(`<path d="M%d %dv%dh%d" fill="none" stroke="#666"/>`, left, y, height, width)
		for n, s := range soaks {
			var points []string
			for x, w := range s.windows {
				points = append(points, fmt.Sprintf("%.0f,%.1f", left+width*(float64(x)+0.5)/soakWindows, float64(y)+height*(1-panel.value(w)/highest)))
			}
			add(`<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>`, strings.Join(points, " "), []string{"#3b78b5", "#999"}[n])
		}
	}
	for quarter := range 5 {
		add(`<text x="%d" y="%d" text-anchor="middle">%.0f min</text>`, left+width*quarter/4-quarter/4*8, top+step*len(panels)-22, soakTime.Minutes()*float64(quarter)/4)
	}
	add(`</svg>`)
	check(os.WriteFile(path, []byte(svg.String()), 0o644))
}
