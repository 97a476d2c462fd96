package data

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/history"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/nearcopy"
	"github.com/gofsdp/gofsdp/internal/data/promptfile"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// A variant is an evaluated row whose request the same run trains in another form: in another case, with other closing
// punctuation, under another instruction, as a later turn of a chat, or as an augmented copy. The split does not keep such
// rows together, so they are not scored, as if an earlier stage had trained them. A leakAudit finds the exact repeats.

// promptVariant has a row's exact question, and then the forms of its request by which a history finds it.
// It is nil for a row that no single request identifies.
type promptVariant []content

// evaluatedRow is what findVariants compares with the training split.
type evaluatedRow struct {
	variant promptVariant
	text    nearcopy.Row
}

// maxComparedRows bounds the held-out rows whose words are kept to find augmented copies.
const maxComparedRows = 1 << 16

// copyRow returns the first answer of a row, with its images or its first request.
func (d *document) copyRow() nearcopy.Row {
	d = d.asChat()
	requests, answer := d.requests(), d.firstAnswer()
	if d.images != nil {
		return imageCopyRow(d.images, answer)
	} else if len(requests) == 0 {
		return nearcopy.Row{}
	}
	return nearcopy.NewRow(requests[0], answer)
}

func (d *document) firstAnswer() string {
	if i := slices.IndexFunc(d.Chat.Messages, func(m chat.Message) bool { return m.Role == chat.Assistant && !m.NoLoss }); i >= 0 {
		return d.Chat.Messages[i].Content
	}
	return d.Text
}

func (row promptRow) copyRow() nearcopy.Row {
	promptfile.Touch(row.Row)
	if row.Images != nil {
		return imageCopyRow(row.Images, row.Answer)
	}
	return nearcopy.NewRow(cmp.Or(row.UserText, row.Question.Prompt), row.Answer)
}

// imageCopyRow returns the zero value for a row with a video.
func imageCopyRow[T interface{ entry() Image }](images []T, answer string) nearcopy.Row {
	var files []nearcopy.Image
	for _, image := range images {
		m := image.entry()
		if m.Video != nil {
			return nearcopy.Row{}
		}
		files = append(files, nearcopy.Image{Path: m.Path, Hash: m.Hash, Pixels: m.VerifiedPixels()})
	}
	return nearcopy.NewImageRow(files, answer)
}

func (m Image) entry() Image { return m }

func trimClosingPunctuation(request string) string {
	return strings.TrimRight(request, ".?!…。？！؟। \t\r\n")
}

// findVariants returns the history keys that identify the variants among the evaluated rows. A stored split has none,
// so that its run resumes with the same rows. With an environment, equal prompts are different tasks.
func (s *split) findVariants(trained *history.Set, texts *nearcopy.Index, evaluated []evaluatedRow) (keys []uint64) {
	if settings := s.corpus.settings; settings.hasStoredSplit() || settings.Environment {
		return nil
	}
	var questions []content
	var candidates []nearcopy.Row
	for _, row := range evaluated {
		v := row.variant
		if v == nil || trained.Has(v[0].key(v[0].system)) {
			continue
		}
		if i := slices.IndexFunc(v[1:], func(request content) bool { return trained.Has(request.key(0)) }); i >= 0 {
			keys = append(keys, v[1+i].key(0))
		}
		if !row.text.IsZero() {
			questions, candidates = append(questions, v[0]), append(candidates, row.text)
		}
	}
	if !s.corpus.enforces(AllowLeakedRows) {
		return keys
	}
	for _, i := range texts.Copies(candidates) {
		keys = append(keys, questions[i].key(questions[i].system))
	}
	return keys
}

// maxComparedPixels bounds the images of one dataset that AugmentedCopies decodes, to about a minute of CPU time.
const maxComparedPixels = 5e9

// AugmentedCopies returns the history keys of the rows of s that copy trained rows of the datasets. It skips those that cannot be read.
// To compare images, s must be from ForImages, and t is then the model's tokenizer. Otherwise t may be nil.
func (s Settings) AugmentedCopies(ctx context.Context, t *tokenizer.Tokenizer, trained *history.Set, datasets []Settings) (keys []uint64) {
	var all []uint64
	var rows []nearcopy.Row
	hasImages := false
	s.eachCopyRow(ctx, t, trained, false, func(key uint64, d *document) bool {
		all, rows = append(all, key), append(rows, d.copyRow())
		hasImages = hasImages || d.images != nil
		return true
	})
	var index nearcopy.Index
	for _, dataset := range datasets {
		if hasImages {
			dataset = dataset.ForImages(s.Images.ModelDir, s.Images.Vocab)
		}
		dataset.eachCopyRow(ctx, t, trained, true, func(_ uint64, d *document) bool {
			index.Add(d.copyRow())
			return hasImages || !index.IsFull()
		})
	}
	for _, i := range index.Copies(rows) {
		keys = append(keys, all[i])
	}
	return keys
}

// eachCopyRow visits those of the first rows with a request that the history has, or else those that it lacks.
// It reads no video files, and unless s is from ForImages, it stops at an image.
func (s Settings) eachCopyRow(ctx context.Context, t *tokenizer.Tokenizer, trained *history.Set, seen bool,
	visit func(key uint64, d *document) bool,
) {
	s.BadRows = skipBadRows
	if t == nil {
		s.ChatTemplate = ""
	}
	c, err := newCorpus(ctx, s.forEvaluation(), t, nil)
	if err != nil || s.Environment {
		return
	}
	defer c.images.closeDecoder()
	c.ExpectQuestions(true)
	left, pixels := maxComparedRows, int64(0)
	if c.images == nil {
		c.onImage = func(imageref.Root, imageref.Source) { left = 0 }
	} else if s.HasVideoFiles(ctx) {
		return
	}
	prompts := c.split.newPromptHasher(c.reading(ctx))
	_ = c.each(ctx, func(d *document) error { // the evaluation reports the errors of its own rows
		id := prompts.identify(d)
		isChosen := id.variant != nil && new(SeenRows).check(trained, id.scored, d.where) == seen
		for _, image := range d.images {
			pixels += image.VerifiedPixels()
		}
		if left--; left < 0 || pixels > maxComparedPixels || isChosen && !visit(id.variant[0].key(0), d) {
			return errStop
		}
		return nil
	})
}

// excludeVariants adds keys from findVariants to the history, from the next scan on.
func (s *split) excludeVariants(keys []uint64) {
	s.history = history.Union(s.history)
	s.history.Add(keys...)
}

// rescanForHistory scans again if the last scan has held out variants, or has left eval no row. eval then keeps all.
func (s *split) rescanForHistory(ctx context.Context, of digestOf) error {
	switch c := s.corpus; {
	case len(c.scanned.heldOutVariants) > 0:
		s.excludeVariants(c.scanned.heldOutVariants)
	case s.holdsOutAll() && s.seen.Seen > 0 && c.scanned.Stats.HeldOutBytes == 0:
		c.settings.Seen.Keep = true
	default:
		return nil
	}
	return s.corpus.scan(ctx, of)
}

// keepsSeen reports whether the held-out rows of the history are only counted.
func (s *split) keepsSeen() bool {
	filter := s.corpus.settings.Seen
	return s.holdsOutAll() && filter != nil && filter.Keep
}

func (x taskIndex) variants() (all []evaluatedRow) {
	for _, row := range x.rows {
		all = append(all, row.evaluatedRow)
	}
	return all
}

// TaskVariants returns the history keys of the rows of Options.Task whose prompts the training split has in another form.
func (d *Data) TaskVariants() []uint64 { return slices.Clone(d.found().TaskVariants) }
