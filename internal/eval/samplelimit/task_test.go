package samplelimit

import "testing"

func TestTaskTakesMoreThanHalfOnlyIfNoRowFits(t *testing.T) {
	task := Task{Rows: 100, TunedReply: 500, Before: true, BesideSamples: true}
	for secondsPerRow, want := range map[float64][2]float64{1: {15, 0.5}, 20: {1, 0.9}, 28: {0, 0}} {
		rows, share := task.Fit(0, 1, func(n, _, _ int) float64 { return secondsPerRow * float64(n) })
		if got := [2]float64{float64(rows), share}; got != want {
			t.Errorf("%g s per row: got rows and share %v, want %v", secondsPerRow, got, want)
		}
	}
}

func TestShortAnswersAreAlwaysScored(t *testing.T) {
	for all, want := range map[int]int{100: MinTaskRows, 7: 7} {
		task := Task{Rows: all, TunedReply: 10, Before: true, BesideSamples: true}
		if rows, share := task.Fit(0, 1, func(n, _, _ int) float64 { return 100 * float64(n) }); rows != want || share != 0.5 {
			t.Errorf("of %d rows: got %d with a share of %g, want %d", all, rows, share, want)
		}
	}
}

func TestGPULimitFollowsWholeJob(t *testing.T) {
	task := Task{Rows: 400, TunedReply: 500, Before: true, BesideSamples: true}
	batchesOfFour := func(n, _, _ int) float64 { return 80 * float64((n+3)/4) }
	for training, want := range map[float64]int{0: 0, 120: 32, 700: 64, 5000: 100} {
		if got := task.RowsOnGPUs(training, 8, batchesOfFour); got != want {
			t.Errorf("after %g s of training: got %d rows, want %d", training, got, want)
		}
	}
}
