package report

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"html/template"
	"path"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Limits on the characters shown of one text. run.json has all of it.
const (
	pageExcerpt     = 4000
	terminalExcerpt = 600
)

// replyTable compares the replies to the held-out prompts.
type replyTable struct {
	Headers [3]string // of a row's Cells
	// Prefix and Suffix are what all prompts begin and end with, such as a system prompt and
	// the generation prompt. The rows leave them out.
	Prefix, Suffix string
	Rows           []replyRow
}

type replyRow struct {
	Prompt string
	Images []replyImage
	Cells  [3]replyCell // expected, base, tuned
}

// replyImage has no URL if the record has no valid thumbnail.
type replyImage struct {
	Name  string
	URL   template.URL
	Boxes []drawnBox
}

// drawnBox is a rectangle in the coordinates of boxes.Range. Kind is its class in the page's style.
type drawnBox struct {
	Kind, Label         string
	X, Y, Width, Height float64
}

// drawnBoxes returns the expected and the tuned reply's boxes on image m, if the former has any. A point is a small box.
func drawnBoxes(s record.HeldOutSample, m record.SampleImage) (drawn []drawnBox) {
	const maxDrawn, pointSize = 200, 24
	scaleX := boxes.Range / float64(cmp.Or(m.BoxWidth, boxes.Range))
	scaleY := boxes.Range / float64(cmp.Or(m.BoxHeight, boxes.Range))
	for _, side := range [][2]string{{"expected", s.Expected}, {"tuned", s.Tuned.Text}} {
		parts := strings.Split(side[1], "</think>")
		all, points := boxes.Parse(parts[len(parts)-1])
		for _, p := range points {
			dx, dy := pointSize/2/scaleX, pointSize/2/scaleY
			all = append(all, boxes.Box{Label: p.Label, X1: p.X - dx, Y1: p.Y - dy, X2: p.X + dx, Y2: p.Y + dy})
		}
		for _, b := range all[:min(len(all), maxDrawn)] {
			if b.Area() > 0 && (drawn != nil || side[0] == "expected") {
				drawn = append(drawn, drawnBox{
					side[0], b.Label, scaleX * b.X1, scaleY * b.Y1, scaleX * (b.X2 - b.X1), scaleY * (b.Y2 - b.Y1),
				})
			}
		}
	}
	return drawn
}

func replyImages(s record.HeldOutSample) (images []replyImage) {
	for _, m := range s.Images {
		image := replyImage{Name: path.Base(m.File)}
		if hash, err := hex.DecodeString(image.Name); err == nil && len(hash) == sha256.Size { // its copy in the cache
			image.Name = "embedded-" + image.Name[:6]
		}
		if m.Frames > 0 {
			image.Name = fmt.Sprintf("%s, a video of %d frames", image.Name, m.Frames)
		}
		if jpeg, err := base64.StdEncoding.DecodeString(m.Thumbnail); err == nil && len(jpeg) > 0 {
			image.URL = template.URL("data:image/jpeg;base64," + base64.StdEncoding.EncodeToString(jpeg))
		}
		images = append(images, image)
	}
	if len(images) == 1 && s.Images[0].Frames == 0 { // a box does not say which of several it is on
		images[0].Boxes = drawnBoxes(s, s.Images[0])
	}
	return images
}

// HasImages reports whether any row has an image. t may be nil.
func (t *replyTable) HasImages() bool {
	return t != nil && slices.ContainsFunc(t.Rows, func(row replyRow) bool { return row.Images != nil })
}

// replyCell has a note, unless its text is a complete reply.
type replyCell struct{ Text, Note, Reward string }

// replyTable cuts every text to limit characters. It returns nil if the run has no held-out samples.
func (r *run) replyTable(limit int) *replyTable {
	if len(r.HeldOutSamples) == 0 {
		return nil
	}
	t := &replyTable{Headers: [3]string{"Expected", "Base", "Tuned"}}
	if r.dpo {
		t.Headers[0] = "Expected (chosen)"
	}
	prefix, suffix := sharedEnds(r.HeldOutSamples)
	t.Prefix, t.Suffix = truncate(prefix, limit), truncate(suffix, limit)
	for _, s := range r.HeldOutSamples {
		if s.Tuned.FinishReason != "" && r.ExportedStep > 0 {
			t.Headers[2] = fmt.Sprintf("Tuned (step %d)", r.ExportedStep)
		}
		if before := r.GRPO.Before; before != nil && before.Step > 0 { // other functions may have scored it
			s.Base.Reward = nil
		}
		prompt := lastCharacters(s.Prompt[len(prefix):len(s.Prompt)-len(suffix)], limit)
		t.Rows = append(t.Rows, replyRow{prompt, replyImages(s), [3]replyCell{
			{Text: truncate(s.Expected, limit)},
			r.newReplyCell(s.Base, limit, "not recorded: the run resumed from a checkpoint without it"),
			r.newReplyCell(s.Tuned, limit, "not recorded: the run did not reach its final samples"),
		}})
	}
	return t
}

func (r *run) newReplyCell(reply record.Reply, limit int, ifAbsent string) replyCell {
	c := replyCell{Text: truncate(reply.Text, limit)}
	limitKey := "train.sample.tokens"
	if r.isGRPO() {
		limitKey = "train.grpo.max_completion_length"
	}
	if reply.Reward != nil {
		c.Reward = fmt.Sprintf("reward %.4g", *reply.Reward)
	}
	switch tokens := text.Count(reply.Tokens, "token"); reply.FinishReason {
	case "":
		c.Note = ifAbsent
	case "stop":
		if strings.TrimSpace(reply.Text) == "" {
			c.Note = "empty reply"
		}
	case "length":
		c.Note = fmt.Sprintf("cut off after %s; raise %s", tokens, limitKey)
	case "time_limit":
		c.Note = fmt.Sprintf("shortened to %s by the time limit of samples; gofsdp generate gives the whole reply", tokens)
	case "error":
		c.Note = "the environment failed"
	case "context":
		c.Note = fmt.Sprintf("cut off after %s, at data.sequence_length", tokens)
	default:
		c.Note = fmt.Sprintf("cut off after %s: %s", tokens, strings.ReplaceAll(reply.FinishReason, "_", " "))
	}
	return c
}

// sharedEnds returns the whole lines with which several prompts begin, and their common end from
// a line break or a tag on. The two do not overlap in any prompt. Both are empty if the prompts are equal.
func sharedEnds(samples []record.HeldOutSample) (prefix, suffix string) {
	if !slices.ContainsFunc(samples, func(s record.HeldOutSample) bool { return s.Prompt != samples[0].Prompt }) {
		return "", ""
	}
	prefix = samples[0].Prompt
	for _, s := range samples {
		for !strings.HasPrefix(s.Prompt, prefix) {
			prefix = prefix[:len(prefix)-1]
		}
	}
	prefix = prefix[:strings.LastIndexByte(prefix, '\n')+1]
	suffix = samples[0].Prompt
	for _, s := range samples {
		for !strings.HasSuffix(s.Prompt[len(prefix):], suffix) {
			suffix = suffix[1:]
		}
	}
	if i := strings.IndexAny(suffix, "\n<"); i >= 0 {
		return prefix, suffix[i:]
	}
	return prefix, ""
}

func (t *replyTable) print(p *printer) {
	p.heading("Replies to held-out prompts")
	if t.Prefix+t.Suffix != "" {
		p.item("Template", t.Prefix+"PROMPT"+t.Suffix)
	}
	var rows [][]string
	for _, row := range t.Rows {
		for _, m := range slices.Backward(row.Images) {
			row.Prompt = "[" + m.Name + "] " + row.Prompt
		}
		cells := []string{cmp.Or(row.Prompt, "(only the template)")}
		for _, c := range row.Cells {
			for _, note := range []string{c.Reward, c.Note} {
				if note != "" {
					c.Text += " (" + note + ")"
				}
			}
			cells = append(cells, strings.TrimSpace(c.Text))
		}
		rows = append(rows, cells)
	}
	p.wrappedTable(append([]string{"Prompt"}, t.Headers[:]...), rows)
}
