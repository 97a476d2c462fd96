package progress

import (
	"testing"
	"time"
)

func TestProgressLinesAreDueUnlessMuted(t *testing.T) {
	past := time.Now().Add(-time.Hour)
	Muted.Store(true)
	if Due(past) {
		t.Error("a line is due although lines are muted")
	}
	Muted.Store(false)
	if !Due(past) {
		t.Error("a line is not due after its time")
	}
	if Due(time.Now().Add(time.Hour)) {
		t.Error("a line is due before its time")
	}
}
