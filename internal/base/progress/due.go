package progress

import (
	"sync/atomic"
	"time"
)

// Muted turns timed progress lines off. A TestMain sets it, so that output does not depend on the machine's load.
var Muted atomic.Bool

// Due reports whether a progress line that is scheduled for the given time should be printed now.
func Due(scheduled time.Time) bool { return !Muted.Load() && !time.Now().Before(scheduled) }
