package main

import (
	"fmt"
	"math"
	"slices"
)

// ratio is a median with its confidence interval.
type ratio struct{ median, low, high float64 }

func (r ratio) String() string { return fmt.Sprintf("%.2f (%.2f to %.2f)", r.median, r.low, r.high) }

// pairedRatio uses the sign test's interval, which assumes no distribution. It covers at least 95% if there are six pairs or more.
func pairedRatio(ours, theirs []float64) ratio {
	n, ratios := len(ours), slices.Clone(ours)
	for i := range ratios {
		ratios[i] /= theirs[i]
	}
	slices.Sort(ratios)
	// The true median is below the k-th lowest ratio if at most k ratios are below it.
	k, probability := 0, math.Pow(0.5, float64(n))
	for tail := probability; ; k++ {
		probability *= float64(n-k) / float64(k+1)
		if tail += probability; tail > 0.025 {
			return ratio{quantile(ratios, 0.5), ratios[k], ratios[n-1-k]}
		}
	}
}
