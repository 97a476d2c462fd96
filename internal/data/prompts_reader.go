package data

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/promptfile"
	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// promptReader writes the prompt file of a corpus in one pass. One goroutine decodes the rows, workers
// render and tokenize batches of them, and the caller's goroutine writes those in order.
type promptReader struct {
	*corpus
	prompts     promptHasher
	fixed       wording // of a stored split
	tokenizer   *tokenizer.Tokenizer
	fileNumbers map[*file]int

	// The decoding goroutine owns the corpus until the pass ends, so the writing one collects its results here.
	notes    promptNotes
	skipped  []skippedRows // by file number
	messages []heldMessage
	probe    skipProbe
	requests requestAudit
	classes  classAudit
}

// skippedRows are the rows of a file that were decoded, but could not be rendered.
type skippedRows struct {
	badRows
	areFirst bool // the decoder has skipped no row before the first of them
}

// heldMessage is a call of logOnce that waits for the end of the pass.
type heldMessage struct {
	about         keyPrefix
	format, where string
}

// pendingPrompt is a row on its way through the workers.
type pendingPrompt struct {
	document
	followsSkipped bool // the decoder has skipped an earlier row of the file

	question Question
	err      error  // from rendering the question
	record   []byte // nil if the prompt is empty
}

type promptBatch struct {
	rows []pendingPrompt
	size int
	done chan struct{}
}

// promptBatchRows and promptBatchBytes limit a batch.
const promptBatchRows, promptBatchBytes = 128, 128 << 10

// writePrompts reads the corpus into a prompt file. It logs what it left out, and keeps those lines in the notes.
func writePrompts(ctx context.Context, c *corpus, t *tokenizer.Tokenizer, key [32]byte, w io.Writer) error {
	r := &promptReader{corpus: c, tokenizer: t, fileNumbers: map[*file]int{}, skipped: make([]skippedRows, len(c.files))}
	r.requests.decoder = c.decoder
	r.classes = classAudit{corpus: c, classes: map[string]*classRows{}}
	r.notes.RunModes, r.notes.RowModes = map[chat.Thinking]int{}, map[chat.Thinking]int{}
	for i := range c.files {
		f := &c.files[i]
		r.fileNumbers[f] = i
		r.notes.Files = append(r.notes.Files, promptFileInfo{Validation: f.validation, Source: slices.Index(c.sources, f.source)})
	}
	ctx, stop := c.keepLines(ctx, &r.notes.Log)
	defer stop()
	out := promptfile.NewWriter(w, key)
	if err := r.read(ctx, out); err != nil {
		return err
	}
	notes, _ := json.Marshal(r.notes) // cannot fail
	return out.Finish(notes)
}

// read makes one pass over the files, and completes the notes.
func (r *promptReader) read(ctx context.Context, out *promptfile.Writer) error {
	r.ExpectTrainingPrompts()
	for _, s := range r.sources {
		s.decoder.ExpectTrainingPrompts()
	}
	if err := r.drawSamples(ctx); err != nil {
		return err
	}
	r.prompts = r.split.newPromptHasher(r.reading(ctx))
	if r.settings.hasStoredSplit() {
		r.fixed = r.split.findStoredWording(r.reading(ctx))
	}
	references := r.collectImagePaths()
	err := r.renderAll(ctx, func(p *pendingPrompt) error {
		err := r.store(p, out)
		if err != nil && !isSkippable(err) {
			return err
		} else if r.probe.add(p.file, err) {
			return errStop
		}
		return nil
	})
	for _, m := range r.messages {
		if m.format == lostSystemWarning && r.enforces(AllowTemplateMismatch) {
			r.gate(AllowTemplateMismatch)(m.format, m.where)
		} else {
			r.logOnce(m.about, m.format, m.where)
		}
	}
	if err := cmp.Or(r.probe.blamedErr(), err, r.checkMediaColumns()); err != nil {
		return err
	}
	r.notes.Account = sumCounts(r.files).account
	r.notes.Classes = r.classes.result()
	r.split.findMixedSplits()
	for i, skipped := range r.skipped {
		f := &r.files[i]
		r.notes.Account.LeaveOut(rowcount.Bad, skipped.count)
		r.notes.Files[i].MixesSplits = r.decoderOf(f.source).mixesSplits
		if skipped.areFirst {
			f.skipped, skipped.badRows = skipped.badRows, f.skipped
		}
		f.skipped.merge(skipped.badRows)
		r.notes.Skipped += f.skipped.count
	}
	r.logFormats()
	r.reportColumns()
	if r.settings.prefill() != "" && !r.notes.HasPrefill {
		r.log(`warning: data.assistant_prefill has no effect, because no row's column "prompt" ends with an assistant message`)
	}
	r.notes.HasCoordinates = slices.Contains(r.Corrections.Names, coordinatesCorrection)
	r.notes.Requests = r.requests.summarize(r.notes.HasChats)
	r.notes.SkippedImages = r.images.skippedImages()
	r.notes.Images = r.images.describeFiles(ctx, *references)
	return r.refused()
}

// renderAll renders the rows in parallel, and passes them to take in order. An error of take precedes
// one of the decoder, since it concerns an earlier row.
func (r *promptReader) renderAll(ctx context.Context, take func(*pendingPrompt) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ordered := make(chan *promptBatch, workerCount())
	var decodeErr, takeErr error
	go func() {
		defer close(ordered)
		decodeErr = r.eachBatch(ctx, func(x *promptBatch) {
			go r.renderBatch(x)
			ordered <- x
		})
	}()
	for x := range ordered {
		<-x.done
		for i := 0; i < len(x.rows) && takeErr == nil; i++ {
			takeErr = take(&x.rows[i])
		}
		if takeErr != nil {
			cancel()
		}
	}
	return cmp.Or(takeErr, decodeErr)
}

// eachBatch decodes the rows, and submits all that precede the end or an error.
func (r *promptReader) eachBatch(ctx context.Context, submit func(*promptBatch)) error {
	newBatch := func() *promptBatch {
		return &promptBatch{rows: make([]pendingPrompt, 0, promptBatchRows), done: make(chan struct{})}
	}
	x, meter := newBatch(), newMeter(ctx, "read", 0, r.log)
	err := r.each(ctx, func(d *document) error {
		meter.add(d.Size())
		r.images.chooseSample(d)
		x.rows = append(x.rows, pendingPrompt{document: *d, followsSkipped: d.file.skipped.count > 0})
		x.size += len(d.Row.JSON()) + len(d.images)*promptBatchBytes/batchImages
		if x.size >= promptBatchBytes || len(x.rows) == promptBatchRows {
			submit(x)
			x = newBatch()
		}
		return nil
	})
	submit(x)
	return err
}

// renderBatch only decodes the images of rows that have any. Their ids depend on all earlier rows, so store renders those.
func (r *promptReader) renderBatch(x *promptBatch) {
	defer close(x.done)
	for i := range x.rows {
		if p := &x.rows[i]; len(p.images) > 0 {
			_ = r.images.verifyImages(p.images) // rendering reports the error
		} else {
			r.render(p)
		}
	}
}

// render gives a row the prompt that generate --input gives it, and encodes its record.
func (r *promptReader) render(p *pendingPrompt) {
	d, s := &p.document, &r.decoderOf(p.file.source).settings
	id := r.prompts.identify(d)
	p.question, p.err = QuestionReader{TrainedThinking: s.Thinking}.question(r.corpus, d, r.tokenizer)
	if p.err != nil {
		return
	}
	q := &p.question
	empty := strings.TrimSpace(d.Prompt) == ""
	var images wordHash
	if q.Chat {
		history := d.Chat.Messages[:len(d.Chat.Messages)-1]
		for _, m := range history {
			images = images.withImages(m)
			empty = empty && (m.Role == chat.System && len(history) > 1 || strings.TrimSpace(m.Content) == "")
		}
	}
	if empty && !s.Environment || len(q.PromptIDs) == 0 {
		return
	}
	words := d.promptWords(q.Chat)
	split := words
	if s.Environment {
		words = wordHash{}.with(gjson.Get(q.Row, "@ugly").Raw).sum
	} else if !s.hasStoredSplit() {
		split, images = cmp.Or(id.splitKey, words), wordHash{}
	} else if bare := r.fixed.remove(d); bare != d {
		split = bare.promptWords(q.Chat)
	}
	row := promptfile.Row{
		File: uint32(r.fileNumbers[d.file]), WordHash: words, SplitHash: split, ImageHash: images.sum,
		Chat: q.Chat, HasReasoning: q.HasReasoning, HasCells: q.HasCells,
		PromptIDs: q.PromptIDs, Where: q.Where, Row: q.Row, Prompt: q.Prompt, Reply: q.Reply, Input: d.promptInput(*q, *s),
		Answer: q.Answer, UserText: q.UserText, ToolCalls: q.ToolCalls, Tools: q.Tools, Turns: encodeTurns(d.turns),
		Trained: encodeContents(id.trained), Scored: encodeContents(id.scored), Variant: encodeContents(id.variant),
	}
	for _, image := range q.Images {
		row.ImageIDs = append(row.ImageIDs, image.FirstID)
	}
	if history, ok := chat.HistoryOf(q.Conversation); ok {
		row.History = history.Encode()
	}
	p.record = row.Append(make([]byte, 0, 2*len(q.Row)+3*len(q.Prompt)+256))
}

// promptWords hashes the words before the answer of a row whose question has been rendered.
func (d *document) promptWords(isChat bool) uint64 {
	words := wordHash{}.with(d.Prompt)
	for i := 0; isChat && i < len(d.Chat.Messages)-1; i++ {
		words = words.with(d.Chat.Messages[i].Content)
	}
	return words.sum
}

// store writes a row, or counts it as skipped.
func (r *promptReader) store(p *pendingPrompt, out *promptfile.Writer) error {
	if len(p.images) > 0 {
		r.render(p)
	}
	if p.err != nil {
		return r.skip(p, p.err)
	}
	q := &p.question
	r.noteRendered(&p.document, q.Where)
	if q.Chat {
		r.countThinking(q, p.Chat)
	}
	if p.record == nil {
		return r.skip(p, p.Row.Bad(errors.New("the prompt is empty")))
	}
	r.requests.addPrompt(p)
	if p.flaws.otherSplit {
		r.notes.OtherSplit.Add(r.notes.Rows)
	}
	if p.flaws.badPrompt {
		r.notes.BadPrompt.Add(r.notes.Rows)
	}
	r.classes.assign(&p.document, r.notes.Rows)
	r.notes.Rows++
	r.notes.HasTextAnswer = r.notes.HasTextAnswer || slices.Contains(p.Chat.Corrections, chat.TextAnswerCorrection)
	r.notes.HasChats = r.notes.HasChats || q.Chat
	r.notes.HasMarkup = r.notes.HasMarkup || q.Chat && !p.dialogue
	r.notes.HasPrefill = r.notes.HasPrefill || p.Prefill != ""
	r.notes.HasPlain = r.notes.HasPlain || !q.Chat
	return out.Write(p.record)
}

// skip counts a bad row, or returns its error if such rows are not skipped.
func (r *promptReader) skip(p *pendingPrompt, err error) error {
	if fatal := r.decoderOf(p.file.source).settings.rejectRow(err); isSkippable(fatal) {
		return fatal // r.probe names the key
	} else if fatal != nil {
		return p.file.blame(fatal)
	}
	skipped := &r.skipped[r.fileNumbers[p.file]]
	skipped.areFirst = skipped.areFirst || !p.followsSkipped
	skipped.add(err)
	if class := classOf(&p.document); class != "" && len(r.classes.classes) <= maxClasses {
		r.classes.count(class, 1)
	}
	return nil
}

// logAfterPass is logOnce for the writing goroutine. format has one verb, for where.
func (r *promptReader) logAfterPass(about keyPrefix, format, where string) {
	if !slices.ContainsFunc(r.messages, func(m heldMessage) bool { return m.about == about && m.format == format }) {
		r.messages = append(r.messages, heldMessage{about, format, where})
	}
}

// promptInput returns the Prompt.Input of d's question q.
func (d *document) promptInput(q Question, s Settings) string {
	if !q.Chat || len(d.Chat.Messages) == 0 {
		return string(rows.AppendString(nil, d.Prompt))
	}
	history := d.Chat.Messages[:len(d.Chat.Messages)-1]
	cell := d.Row.Get("prompt")
	if strings.TrimSpace(cell.Str) != "" && len(history) > 0 && cell.Str == history[len(history)-1].Content && !s.Template.IsSet() {
		return string(rows.AppendString(nil, cell.Str))
	}
	return chat.MessagesJSON(history)
}

func (r *promptReader) countThinking(q *Question, c chat.Conversation) {
	switch template, _ := r.ChatTemplate(); {
	case q.ThinkingPrompt == "":
	case q.ThinkingPrompt == q.DirectPrompt:
		r.notes.RowModes[template.ReplyThinking(c, len(c.Messages)-1)]++
	case q.Prompt == q.DirectPrompt:
		r.notes.RunModes[chat.ThinkingOff]++
	default:
		r.notes.RunModes[chat.ThinkingOn]++
	}
}
