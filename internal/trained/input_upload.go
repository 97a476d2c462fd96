package trained

import (
	"context"

	"github.com/gofsdp/gofsdp/internal/data"
)

// ReadingOf returns the settings with which eval or generate would read these rows, for a client that must upload their images.
// It has only the job's config, so a key counts as a flag if it is not at its default.
func (m Model) ReadingOf(ctx context.Context, rows data.Settings, forLoss bool) data.Settings {
	in := Input{Args: rows.Path, Rows: &rows, ForLoss: forLoss, Trained: m, Log: func(string, ...any) {}}
	for _, f := range rowFields(&rows) {
		if f.IsSet() {
			in.Explicit = append(in.Explicit, f.Key)
		}
	}
	if len(rows.Include) > 0 {
		in.Explicit = append(in.Explicit, "data.include")
	}
	_ = in.Follow(ctx) // the job reports that error
	return rows
}
