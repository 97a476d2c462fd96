package launcher

import (
	"testing"
	"time"
)

func TestPauseAfterTickDoesNotAgeHeartbeat(t *testing.T) {
	tick := time.Now().Add(-time.Hour) // the process has been suspended since
	var peer heartbeat
	peer.last.Store(int64(tick.Sub(processStart) - time.Second))
	if age := peer.age(tick); age != time.Second {
		t.Errorf("the heartbeat's age is %v, want 1s", age)
	}
}
