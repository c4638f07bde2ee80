package main

import "testing"

func TestIntervalMatchesTheSignTest(t *testing.T) {
	for pairs, wanted := range map[int]ratio{1: {1, 1, 1}, 7: {4, 1, 7}, 9: {5, 2, 8}, 15: {8, 4, 12}, 25: {13, 8, 18}} {
		var ours, theirs []float64
		for i := pairs; i > 0; i-- {
			ours, theirs = append(ours, float64(i*(i+1))), append(theirs, float64(i+1))
		}
		if found := pairedRatio(ours, theirs); found != wanted {
			t.Errorf("%d pairs: found %v, expected %v", pairs, found, wanted)
		}
	}
}
