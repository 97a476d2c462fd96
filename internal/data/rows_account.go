package data

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/rowcount"
)

// Rows says what becomes of each row in a run that reaches all of them. It is nil for random data.
func (d *Data) Rows() *rowcount.Counts {
	var counts rowcount.Counts
	counts.Add(d.found().Rows)
	if counts.Read == 0 {
		return nil
	} else if d.Prompts != nil {
		return &counts
	}
	used := slices.Clone(d.found().Excluded)
	count := func(set *Dataset) (n int) {
		for _, doc := range set.ownDocs() {
			if used.add(int(d.file.stored(doc))) {
				n++
			}
		}
		return n
	}
	counts.HeldOut = count(d.HeldOut)
	if d.Train != nil {
		counts.Trained = count(d.Train)
	}
	m := d.mixture()
	for doc := range int32(d.file.documents) {
		if !used.add(int(d.file.stored(doc))) {
			continue
		}
		switch e := d.file.entry(doc); {
		case e.tokens == 1 && m[m.rangeOf(doc)].skipBad:
			counts.LeaveOut(rowcount.Bad, 1)
		case e.first == 0:
			counts.LeaveOut(rowcount.NoTarget, 1)
		default:
			counts.LeaveOut(rowcount.TooLong, 1)
		}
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
		reached = d.Train.reached(n, counts.Trained)
	}
	counts.LeaveOut(rowcount.NotReached, counts.Trained-reached)
	counts.Trained = reached
	return counts
}

// reached counts the rows in the first n packs. all is the number of rows of d.
func (d *Dataset) reached(n, all int) (rows int) {
	if d.file.examples && n >= d.packs {
		return all
	}
	var seen bitset
	visit := func(doc int32, _, _ int) {
		if d.file.replayed(doc) == nil && seen.add(int(d.file.stored(doc))) {
			rows++
		}
	}
	for i := 0; i < n && rows < all; i++ {
		e := d.epoch(i / d.packs)
		d.packer.(documentPacker).documents(e, e.pack(i%d.packs), visit)
	}
	return rows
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
