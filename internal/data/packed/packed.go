// Package packed describes the examples of packed sequences by their sizes, so that they can be
// rearranged without reading their tokens.
package packed

// Example is the rows that must stay in one sequence: a chat with its branches, a preference pair,
// or a completion with its prompt. Each token of an image is a row.
type Example struct {
	ID       int      `json:"-"` // identifies it to the code that has its tokens
	Rows     int      // including its prefixes
	Shared   int      `json:",omitempty"` // the leading rows that the previous example of its sequence supplies
	Prefixes []Prefix `json:",omitempty"` // that it may share, the shortest first

	// ImageRows of the rows belong to images, which end before row ImageEnd. See Dataset.FindImages in package pack.
	ImageRows, ImageEnd int `json:",omitempty"`
}

// EncodedRows returns the image rows after the first shared rows, as if the images were adjacent.
func (x *Example) EncodedRows(shared int) int { return min(x.ImageRows, max(x.ImageEnd-shared, 0)) }

// Prefix is the first Rows rows of all examples that list its ID.
type Prefix struct{ ID, Rows int }

// CommonPrefixes returns how many prefixes two examples have in common, and the rows of the longest.
func CommonPrefixes(a, b *Example) (n, rows int) {
	for n < min(len(a.Prefixes), len(b.Prefixes)) && a.Prefixes[n].ID == b.Prefixes[n].ID {
		rows = a.Prefixes[n].Rows
		n++
	}
	return n, rows
}

// Sequence is the examples of one sequence, in the order of their rows.
type Sequence []Example

// Rows returns the rows that the examples fill.
func (s Sequence) Rows() (n int) {
	for _, x := range s {
		n += x.Rows - x.Shared
	}
	return n
}
