package data

import (
	"context"
	"fmt"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/progress"
)

// meterEvery is the interval between two progress lines.
const meterEvery = 5 * time.Second

// meter logs the progress of a long pass, in bytes of text.
type meter struct {
	verb        string
	done, total int64 // total is 0 if unknown
	checked     int64 // done when the clock was last read
	start, last time.Time
	log         func(string, ...any)
}

func newMeter(ctx context.Context, verb string, total int64, log func(string, ...any)) *meter {
	now := time.Now()
	return &meter{verb: verb, total: total, start: now, last: now, log: progress.Log(ctx, log)}
}

func (m *meter) add(n int64) {
	if m.done += n; m.done-m.checked < pieceBytes {
		return
	}
	m.checked = m.done
	if progress.Due(m.last.Add(meterEvery)) {
		now := time.Now()
		m.last = now
		of := ""
		if m.total > 0 {
			of = fmt.Sprintf(" of %.0f", mb(m.total))
		}
		m.log("data: %s %.0f%s MB of text, %.1f MB/s", m.verb, mb(m.done), of, mb(m.done)/now.Sub(m.start).Seconds())
	}
}

func mb(bytes int64) float64 { return float64(bytes) / 1e6 }
