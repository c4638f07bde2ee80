package main

import (
	"fmt"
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
