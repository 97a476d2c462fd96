package results

import (
	"fmt"
	"io"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

const progressInterval = 5 * time.Second

// meter prints the progress of one fetch. Writing to it counts transferred bytes.
type meter struct {
	out                 io.Writer
	total, done, reused int64
	started, printed    time.Time
}

func (m *meter) start(files []File, dir string) {
	for _, f := range files {
		m.total += f.Size
	}
	m.started, m.printed = time.Now(), time.Now()
	fmt.Fprintf(m.out, "fetching %s (%s) into %s\n", text.Count(len(files), "file"), text.Bytes(m.total), dir)
}

// skip counts bytes that an earlier fetch transferred.
func (m *meter) skip(n int64) { m.done, m.reused = m.done+n, m.reused+n }

func (m *meter) add(n int64) {
	m.done += n
	if !progress.Due(m.printed.Add(progressInterval)) {
		return
	}
	m.printed = time.Now()
	rate := float64(m.done-m.reused) / time.Since(m.started).Seconds()
	fmt.Fprintf(m.out, "fetched %s of %s  %s/s\n", text.Bytes(m.done), text.Bytes(m.total), text.Bytes(int64(rate)))
}

func (m *meter) Write(p []byte) (int, error) {
	m.add(int64(len(p)))
	return len(p), nil
}

func (m *meter) finish() {
	reused := ""
	if m.reused > 0 {
		reused = fmt.Sprintf(" (%s from an earlier fetch)", text.Bytes(m.reused))
	}
	fmt.Fprintf(m.out, "fetched and verified %s%s\n", text.Bytes(m.total), reused)
}
