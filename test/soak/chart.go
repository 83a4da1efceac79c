package main

import (
	"bytes"
	"fmt"
	"math"
	"time"

	"trinas/test/soak/trend"
)

// The chart's layout, in pixels.
const (
	chartLeft, chartTop     = 70, 70
	panelWidth, panelHeight = 1000, 130
	panelGap                = 55
)

var nodeColors = []string{"#0072b2", "#e69f00", "#009e73", "#cc79a7"}

// chart draws one panel for each resource, with a line for each life of each agent.
func (s *soak) chart(end time.Duration) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">`+"\n",
		2*chartLeft+panelWidth, chartTop+len(resources)*(panelHeight+panelGap))
	fmt.Fprintln(&b, `<rect width="100%" height="100%" fill="white"/>`)
	for i, n := range s.lab.Nodes {
		fmt.Fprintf(&b, `<text x="%d" y="25" fill="%s" font-weight="bold">%s</text>`+"\n", chartLeft+40*i, nodeColors[i], n.Name)
	}
	fmt.Fprintf(&b, `<text x="%d" y="25">Seed %d. n1 never restarts, and n4 is the far site. Grey: faults. Dashed: explained by the data.</text>`+"\n",
		chartLeft+40*len(s.lab.Nodes), s.seed)
	for i, res := range resources {
		fmt.Fprintf(&b, `<g transform="translate(%d %d)">`+"\n", chartLeft, chartTop+i*(panelHeight+panelGap))
		s.drawPanel(&b, res, end)
		fmt.Fprintln(&b, "</g>")
	}
	fmt.Fprintln(&b, "</svg>")
	return b.Bytes()
}

func (s *soak) drawPanel(b *bytes.Buffer, res resource, end time.Duration) {
	var series [][]trend.Sample
	top := 1.0
	for _, n := range s.lab.Nodes {
		samples := res.series(s.recorder.readings[n.Name], 0, end)
		for _, sample := range samples {
			top = max(top, sample.Value, sample.Explained)
		}
		series = append(series, samples)
	}
	step := tickStep(top / 4)
	top = math.Ceil(top/step) * step
	x := func(at time.Duration) float64 { return panelWidth * float64(at) / float64(end) }
	y := func(value float64) float64 { return panelHeight * (1 - value/top) }

	fmt.Fprintf(b, `<text y="-10" font-weight="bold">%s</text>`+"\n", res.name)
	for _, f := range s.faults {
		fmt.Fprintf(b, `<rect x="%.1f" width="%.1f" height="%d" fill="#f0f0f0"><title>%s</title></rect>`+"\n", x(f.from), x(f.to-f.from), panelHeight, f.kind)
	}
	for value := 0.0; value <= top; value += step {
		fmt.Fprintf(b, `<path d="M0 %.1fh%d" stroke="#ccc"/><text x="-6" y="%.1f" text-anchor="end">%g</text>`+"\n", y(value), panelWidth, y(value)+4, value)
	}
	for at := time.Duration(0); at <= end; at += time.Duration(tickStep(end.Minutes()/12)) * time.Minute {
		fmt.Fprintf(b, `<text x="%.1f" y="%d" text-anchor="middle">%.0f min</text>`+"\n", x(at), panelHeight+16, at.Minutes())
	}
	for i, samples := range series {
		for _, life := range trend.Lives(samples) {
			var values, explained []byte
			for _, sample := range life {
				values = fmt.Appendf(values, "%.1f,%.1f ", x(sample.At), y(sample.Value))
				if sample.Explained > 0 {
					explained = fmt.Appendf(explained, "%.1f,%.1f ", x(sample.At), y(sample.Explained))
				}
			}
			fmt.Fprintf(b, `<g fill="none" stroke="%s"><polyline points="%s"/><polyline points="%s" stroke-dasharray="2 4"/></g>`+"\n",
				nodeColors[i], values, explained)
		}
	}
}

// tickStep returns the first of 1, 2, 5, 10, 20, ... that is not below least.
func tickStep(least float64) float64 {
	for power := 1.0; ; power *= 10 {
		for _, factor := range []float64{1, 2, 5} {
			if factor*power >= least {
				return factor * power
			}
		}
	}
}
