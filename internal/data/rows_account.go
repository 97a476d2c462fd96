package data

import "github.com/gofsdp/gofsdp/internal/base/rowcount"

// Rows says what becomes of each row in a run that reaches all of them. It is nil for random data.
func (d *Data) Rows() *rowcount.Counts {
	var counts rowcount.Counts
	counts.Add(d.found().Rows)
	if counts.Read == 0 {
		return nil
	} else if d.Prompts == nil {
		d.CountRows(&counts, d.found().Excluded)
	}
	return &counts
}

// RowsAfter is Rows for a run that has trained on its first n packs or prompts, counted through the epochs.
// A row is trained if any part of it is.
func (d *Data) RowsAfter(n int) *rowcount.Counts {
	counts := d.Rows()
	if counts == nil {
		return nil
	}
	var reached int
	if d.Prompts != nil {
		reached = d.Prompts.reached(n, counts.Trained)
	} else {
		reached = d.Train.Reached(n, counts.Trained)
	}
	counts.LeaveOut(rowcount.NotReached, counts.Trained-reached)
	counts.Trained = reached
	return counts
}

// reached counts the rows among the first n training prompts. all is the number of training rows.
func (p *Prompts) reached(n, all int) int {
	if n >= len(p.Train) {
		return all
	}
	seen := map[*Prompt]bool{}
	for _, prompt := range p.Step(0, n) {
		seen[prompt] = true
	}
	return len(seen)
}

// describeRows returns the line of Inspect about all rows.
func (d *Data) describeRows() string {
	if counts := d.Rows(); counts != nil {
		return "read " + counts.String() + "\n"
	}
	return ""
}
