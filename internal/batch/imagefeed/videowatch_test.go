package imagefeed

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/data/videofile"
)

func TestVideoWatchWarnsOnceOfWaiting(t *testing.T) {
	var lines []string
	w := &VideoWatch{
		stats: func() videofile.Stats { return videofile.Stats{Decoded: 9, Damaged: 2, Repeated: 5} },
		log:   func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }, warnsOfWaiting: true,
	}
	w.Step(time.Minute, 61)
	for range watchedSteps {
		w.Step(40*time.Millisecond, 1)
	}
	if lines != nil {
		t.Fatalf("4%% after a slow first step gives %q", lines)
	}
	for range 2 * watchedSteps {
		w.Step(200*time.Millisecond, 1)
	}
	w.ReportDamage()
	if len(lines) != 2 || !strings.Contains(lines[0], "during 20% of the last 10 steps") || !strings.Contains(lines[1], "2 of this rank's 9 decoded clips") {
		t.Errorf("got %q", lines)
	}
}
