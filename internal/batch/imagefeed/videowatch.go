package imagefeed

import (
	"time"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
)

const (
	// maxWaitingShare is the share of a GPU's steps that it may wait for video files without a warning.
	maxWaitingShare = 0.05
	// watchedSteps is the number of steps over which that share is measured.
	watchedSteps = 10
)

// VideoWatch reports a rank's damaged video files, and steps that wait for decoding. A nil one reports nothing.
type VideoWatch struct {
	stats func() videofile.Stats
	log   func(string, ...any)

	warnsOfWaiting  bool
	steps           int
	waited, seconds float64 // since the last check
}

// WatchVideos returns the watch of a table's videos. On CPUs, decoding shares the cores, so waiting is expected.
func WatchVideos(t *data.ImageTable, onGPU bool, log func(string, ...any)) *VideoWatch {
	WarnOfDamage(t, log)
	return &VideoWatch{stats: t.VideoDecoder().Stats, log: log, warnsOfWaiting: onGPU}
}

// WarnOfDamage logs each of a table's video files in which decoding later finds damage. t may be nil.
func WarnOfDamage(t *data.ImageTable, log func(string, ...any)) {
	if t != nil && CountVideos(t) > 0 {
		t.VideoDecoder().SetWarn(func(message string) { log("warning: %s", message) })
	}
}

// Step notes a step of that many seconds, of which it has waited for frames. The first, which starts the decoders, does not count.
func (w *VideoWatch) Step(waited time.Duration, seconds float64) {
	if w == nil || !w.warnsOfWaiting {
		return
	}
	if w.steps++; w.steps == 1 {
		return
	}
	w.waited, w.seconds = w.waited+waited.Seconds(), w.seconds+seconds
	if (w.steps-1)%watchedSteps != 0 {
		return
	}
	if w.waited > maxWaitingShare*w.seconds {
		w.warnsOfWaiting = false
		w.log("warning: the GPU waited for video decoding during %.0f%% of the last %d steps%s", 100*w.waited/w.seconds, watchedSteps, text.Remedies(
			videofile.ScaleAdvice, "lower data.videos.max_frames"))
	}
	w.waited, w.seconds = 0, 0
}

// Stats returns the totals of decoding so far.
func (w *VideoWatch) Stats() videofile.Stats {
	if w == nil {
		return videofile.Stats{}
	}
	return w.stats()
}

// ReportDamage logs how many clips had frames that could not be decoded.
func (w *VideoWatch) ReportDamage() {
	if s := w.Stats(); s.Damaged > 0 {
		w.log("warning: %d of this rank's %s had damage, so %s were repeated; replace the files that the warnings above name",
			s.Damaged, text.Count(s.Decoded, "decoded clip"), text.Count(s.Repeated, "frame"))
	}
}
