package data

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// Inspect writes a report for people: the size of each split and source, the first few
// training documents of each source with their loss masks and cuts, and a histogram of lengths.
func (d *Data) Inspect(w io.Writer, documents int) error {
	const edge = 48
	return d.inspect(w, documents, edge)
}

// InspectFull is Inspect without shortening long runs of tokens.
func (d *Data) InspectFull(w io.Writer, documents int) error {
	return d.inspect(w, documents, math.MaxInt32)
}

// inspect shows edge tokens at each end of a long run.
func (d *Data) inspect(w io.Writer, documents int, edge int64) error {
	if d.Prompts != nil {
		return d.Prompts.inspect(w, documents, d.describeRows(), d.Images)
	}
	if d.File.Documents == 0 {
		_, err := fmt.Fprintf(w, "random token ids from 0 to %d, %d sequences of %d per epoch\n", d.MaxID, d.Train.Packs(), d.Train.Length())
		return err
	}
	var b strings.Builder
	b.WriteString(d.describeRows())
	if d.Train != nil {
		fmt.Fprintf(&b, "training: %s\n", d.Train.Describe())
	}
	fmt.Fprintf(&b, "held out: %s\n", d.HeldOut.Describe())
	b.WriteString(d.Images.describe())
	if len(d.settings.Sources) > 0 {
		d.writeSources(&b)
	}
	cmp.Or(d.Train, d.HeldOut).WriteDocuments(&b, documents, edge)
	d.File.WriteHistogram(&b)
	_, err := io.WriteString(w, text.Safef("%s", &b))
	return err
}

func (d *Data) writeSources(w io.Writer) {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintf(table, "\nsource\t%ss\theld out\ttrained tokens\tshare\t\n", d.Train.Noun())
	for i, s := range d.Sources() {
		copies := ""
		if n := d.settings.Sources[i].Repeat; n > 1 {
			copies = ", " + text.Count(n, "time")
		}
		fmt.Fprintf(table, "%d\t%d\t%d\t%d\t%.1f%%\t  %s%s\n", i, s.Documents, s.HeldOutDocuments, s.TrainedTokens, 100*s.Share, s.Name, copies)
	}
	table.Flush() // w does not fail
}

// Kind is "image" or "video".
func (m Image) Kind() string {
	if m.Video != nil {
		return "video"
	}
	return "image"
}

// Describe gives the sizes and the path.
func (m Image) Describe() string {
	if m.Video != nil {
		return m.describeVideo()
	}
	return fmt.Sprintf("%dx%d pixels as %dx%d tokens, %s", m.Width, m.Height, m.Columns, m.Rows, m.Path)
}

// describe returns a line about all images and one about all videos, or "" if there are none.
func (t *ImageTable) describe() string {
	images := slices.DeleteFunc(slices.Clone(t.all()), func(f *imageFile) bool { return f.Video != nil })
	if len(images) == 0 {
		return t.describeVideos()
	}
	p, _ := t.processor() // it has sized the images
	smallest, largest, sum, shrunk := t.MaxTokens(), 0, 0, 0
	if t.settings.Observed {
		largest = t.MaxTokens()
	}
	for _, f := range images {
		smallest, largest, sum = min(smallest, f.Tokens()), max(largest, f.Tokens()), sum+f.Tokens()
		if f.Width*f.Height > p.MaxPixels {
			shrunk++
		}
	}
	return fmt.Sprintf("images: %d distinct, of %d to %d tokens (mean %.1f); %d scaled down to the limit of %d pixels\n",
		len(images), smallest, largest, float64(sum)/float64(len(images)), shrunk, p.MaxPixels) + t.describeVideos()
}
