package data

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/splitmix"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// wordHash is a running FNV-1a hash of a text's words. White space only separates them.
type wordHash struct {
	sum    uint64 // zero for no words
	inWord bool
}

// hashedBytes maps white space and control characters to a space.
var hashedBytes = func() (table [256]byte) {
	for b := range table {
		table[b] = byte(max(b, ' '))
	}
	return table
}()

// write continues the text, and so possibly its last word.
func (h *wordHash) write(s string) {
	const prime = 1099511628211
	sum, previous := h.sum, uint64(' ')
	if h.inWord {
		previous = 'a'
	}
	for i := range len(s) {
		b := uint64(hashedBytes[s[i]])
		if b|previous != ' ' { // it rarely fails, unlike a test for the end of a word
			sum = (sum ^ b) * prime
		}
		previous = b
	}
	h.sum, h.inWord = sum, previous != ' '
}

// with returns the hash after the further words of s.
func (h wordHash) with(s string) wordHash {
	h.write(s)
	h.write(" ")
	return h
}

// withImages returns the hash after the images of m, which are named by their content.
func (h wordHash) withImages(m chat.Message) wordHash {
	for name, isImage := range m.Parts() {
		if isImage {
			h = h.with(chat.SourceName(name))
		}
	}
	return h
}

// turn is a row up to one of its answers. Its hashes cover only words, so they do not depend
// on the file format, the layout, the names of roles or the chat template.
type turn struct {
	prompt uint64 // all that precedes the answer, except system messages
	whole  uint64 // the prompt and the answer
	system uint64 // zero if there is no system message
	answer int    // bytes
	calls  bool   // the answer calls a tool
	images uint64 // those in the prompt; zero if it has none
}

// hashWords computes ahead what a leakAudit needs of a row.
func (d *document) hashWords() {
	if d.Kind == rowdecode.PlainText {
		d.hashedWords = wordHash{}.with(d.Text).sum
	}
	d.hashTurns()
}

// hashTurns computes the turns of an example once, for all that a scan does with them.
func (d *document) hashTurns() {
	if d.Kind != rowdecode.PlainText && d.hashedTurns == nil {
		d.hashedTurns = slices.Collect(d.turns)
	}
}

// turns yields a turn for each answer of a pair or chat that is trained on.
func (d *document) turns(yield func(turn) bool) {
	if d.hashedTurns != nil {
		slices.Values(d.hashedTurns)(yield)
		return
	}
	var system, h, images wordHash
	if d.Kind == rowdecode.PromptCompletion {
		prompt := d.Prompt
		if strings.HasSuffix(prompt, rowdecode.AlpacaHeadings[chat.Assistant]) {
			if before, after, ok := strings.Cut(prompt, rowdecode.AlpacaHeadings[chat.User]); ok {
				system, prompt = system.with(before), after
			}
			for _, heading := range rowdecode.AlpacaHeadings {
				prompt = strings.ReplaceAll(prompt, heading, " ")
			}
		}
		h = h.with(prompt)
		for _, image := range d.images {
			name := fmt.Sprintf("%x", image.Hash)
			h, images = h.with(name), images.with(name)
		}
		yield(turn{h.sum, h.with(d.Text).sum, system.sum, len(d.Text), false, images.sum})
		return
	}
	for _, m := range d.Chat.Messages {
		if m.Role == chat.System {
			system = system.with(m.Content)
			continue
		}
		prompt, calls := h.sum, false
		h = h.with(m.Content)
		if d.images != nil {
			images = images.withImages(m)
		}
		for _, f := range m.Extra {
			if f.Name == "tool_calls" {
				for _, call := range gjson.Get(f.JSON, "#.function").Array() {
					h, calls = h.with(call.Get("name").Str).with(call.Get("arguments|@ugly").Raw), true
				}
			}
		}
		if m.Role == chat.Assistant && !m.NoLoss && !yield(turn{prompt, h.sum, system.sum, len(m.Content), calls, images.sum}) {
			return
		}
	}
}

func (d *document) lastTurn() (last turn) {
	for last = range d.turns {
	}
	return last
}

// longAnswer is the size from which an answer is unlikely to recur by chance.
const longAnswer = 32

// content identifies a row, or a task's prompt. Two are the same if their words are, unless
// both have a system message and those differ: it may hold the text that the row is about.
type content struct{ words, system uint64 }

func (t turn) row() content {
	if t.answer >= longAnswer {
		return content{words: t.whole}
	}
	return content{t.whole, t.system}
}

func (t turn) question() content { return content{^t.prompt, t.system} }

// splitKey is equal for the turns that a split by prompt keeps together: those with the same prompt, or
// with the same images, because the answer to one question about an image reveals others.
func (t turn) splitKey() uint64 { return cmp.Or(t.images, t.question().key(t.system)) }

// anySystem stands for a system message of any text.
const anySystem = 1

func (c content) key(system uint64) uint64 { return splitmix.Mix(c.words + splitmix.Mix(system)) }

// contentSet takes 8 bytes per entry, or 16 with a system message. It is split into
// buckets so that it grows and sorts in small pieces.
type contentSet [1024][]uint64

func (s *contentSet) add(c content) {
	add := func(key uint64) { s[key>>54] = append(s[key>>54], key) }
	add(c.key(c.system))
	if c.system != 0 {
		add(c.key(anySystem))
	}
}

// sort has to be called between add and has.
func (s *contentSet) sort() {
	for _, bucket := range s {
		slices.Sort(bucket)
	}
}

// lookupKeys returns the keys of which a set has one if it has c.
func (c content) lookupKeys() [2]uint64 {
	return [2]uint64{c.key(0), c.key(cmp.Or(c.system, anySystem))}
}

func (s *contentSet) has(c content) bool {
	keys := c.lookupKeys()
	return slices.ContainsFunc(keys[:], func(key uint64) bool {
		_, found := slices.BinarySearch(s[key>>54], key)
		return found
	})
}

// TaskRows names the rows of a task evaluation.
type TaskRows struct {
	Path           []string
	Prompt, Answer string // templates; each that is empty is that of Settings.Template
	HeldOut        bool   // without a Path, the task has the held-out rows
}

// taskIndex holds what identifies the rows of a task. The zero value has none.
type taskIndex struct {
	files []file
	rows  []taskRow
	words map[uint64]bool // of all rows' contents

	heldOut bool // the rows are the held-out ones, which a leakAudit collects
}

type taskRow struct {
	where    string
	contents []content // the row is trained on if any of them is
	evaluatedRow
}

func (x taskIndex) contents() (all []content) {
	for _, row := range x.rows {
		all = append(all, row.contents...)
	}
	return all
}

// maxTaskRows bounds the rows of a task that are looked for in the training data.
const maxTaskRows = 200_000

// indexTask reads the task's rows. It ignores errors, which loading the task reports.
func indexTask(ctx context.Context, s Settings, task TaskRows, t *tokenizer.Tokenizer, log func(string, ...any)) (x taskIndex) {
	if len(task.Path) == 0 {
		return taskIndex{heldOut: task.HeldOut}
	}
	asTask := task.Settings(ctx, s).forEvaluation()
	asTask.BadRows = skipBadRows
	s = s.forEvaluation()
	s.Path = task.Path
	s.Format = FormatAuto
	s.Rows = FormatAuto
	s.Include = nil
	s.BadRows = skipBadRows
	c, err := newCorpus(ctx, asTask, t, log)
	if err != nil {
		return x
	}
	c.log = orDiscard(nil)
	x.files = c.listed
	x.words = map[uint64]bool{}
	c.ExpectQuestions(false)
	prompts := c.split.newPromptHasher(c.reading(ctx))
	numbers := map[string]int{}
	add := func(d *document) {
		n, known := numbers[d.Row.Where()]
		if !known {
			return
		}
		for _, c := range d.taskContents() {
			x.rows[n].contents, x.words[c.words] = append(x.rows[n].contents, c), true
		}
	}
	_ = c.each(ctx, func(d *document) error {
		if d.Kind == rowdecode.PlainText || len(x.rows) == maxTaskRows {
			return errStop
		}
		numbers[d.Row.Where()] = len(x.rows)
		x.rows = append(x.rows, taskRow{where: d.Row.Where(), evaluatedRow: evaluatedRow{prompts.identify(d).variant, d.copyRow()}})
		add(d)
		return nil
	})
	// With templates of its own, a task's row looks different than it would in training.
	if asTask.Template == s.Template && task.Prompt == "" {
		return x
	}
	if c, err = newCorpus(ctx, s, t, nil); err == nil {
		_ = c.each(ctx, func(d *document) error { add(d); return nil })
	}
	return x
}

// asPlainText returns the content of the prompt and the answer as one text.
func (d *document) asPlainText() content {
	var joined wordHash
	joined.write(d.Prompt)
	return content{words: joined.with(d.Text).sum}
}

// taskContents returns the forms in which training could contain a task's row: its prompt
// with any answer, or all of it as plain text. A task also scores a chat's earlier tool calls,
// so their prompts count too.
func (d *document) taskContents() []content {
	if d.Kind == rowdecode.PlainText {
		return []content{d.asPlainText()}
	}
	t := d.lastTurn()
	contents := []content{t.question(), {t.whole, t.system}}
	if d.Kind == rowdecode.PromptCompletion {
		contents = append(contents, d.asPlainText())
	}
	for earlier := range d.turns {
		if earlier.calls && earlier != t {
			contents = append(contents, earlier.question())
		}
	}
	return contents
}

// maxEarlierTurns bounds the turns that are remembered besides each chat's last, and so
// the memory for long chats.
const maxEarlierTurns = 1 << 22

// leakAudit finds the held-out and task rows that are also trained on, during a scan.
type leakAudit struct {
	task         taskIndex
	trained      contentSet
	held         [][]content // in chunks
	earlierTurns int
	images       imageref.Leaks
	ownSplit     bool // the run, and not the user, has chosen the held-out rows
}

func (l *leakAudit) add(d placed) {
	if d.excluded {
		return
	}
	addImages(&l.images, d.images, d.held)
	var row content
	switch {
	case d.Kind == rowdecode.PlainText:
		row.words = d.words
	case d.held:
		if row = d.lastTurn().row(); l.task.heldOut && row.words != 0 && len(l.task.rows) < maxTaskRows {
			l.task.rows = append(l.task.rows, taskRow{where: d.Row.Where(), contents: d.taskContents()})
		}
	default:
		l.addTrained(d.turns)
	}
	switch last := len(l.held) - 1; {
	case row.words == 0:
	case !d.held:
		l.trained.add(row)
	case last < 0 || len(l.held[last]) == 1<<16:
		l.held = append(l.held, []content{row})
	default:
		l.held[last] = append(l.held[last], row)
	}
}

// contents returns the forms in which training on d would reveal a held-out or task row.
func (d placed) contents() []content {
	if d.Kind == rowdecode.PlainText {
		return []content{{words: d.words}}
	}
	return contentsOfTurns(d.turns)
}

func contentsOfTurns(turns iter.Seq[turn]) (contents []content) {
	for t := range turns {
		contents = append(contents, t.row(), t.question())
	}
	return contents
}

// addTrained takes the turns of a training example.
func (l *leakAudit) addTrained(turns iter.Seq[turn]) {
	var row content
	for t := range turns {
		remembered := row.words == 0 || l.earlierTurns < maxEarlierTurns
		if row.words != 0 && remembered {
			l.trained.add(row)
			l.earlierTurns++
		}
		row = t.row()
		if l.task.heldOut && remembered || l.task.words[t.question().words] {
			l.trained.add(t.question())
		}
	}
	if row.words != 0 {
		l.trained.add(row)
	}
}

// encodeTurns returns the part of each turn that addTrained uses, for a prompt file.
func encodeTurns(turns iter.Seq[turn]) string {
	var b []byte
	for t := range turns {
		for _, n := range [...]uint64{t.prompt, t.whole, t.system, uint64(t.answer)} {
			b = binary.LittleEndian.AppendUint64(b, n)
		}
	}
	return string(b)
}

func decodeTurns(encoded string) iter.Seq[turn] {
	return func(yield func(turn) bool) {
		for b := range slices.Chunk([]byte(encoded), 32) {
			le := binary.LittleEndian
			if !yield(turn{prompt: le.Uint64(b), whole: le.Uint64(b[8:]), system: le.Uint64(b[16:]), answer: int(le.Uint64(b[24:]))}) {
				return
			}
		}
	}
}

func (l *leakAudit) finish(r *scanResult) {
	l.trained.sort()
	r.LeakedImages, r.ImageRows = l.images.Count()
	r.TaskRows = len(l.task.rows)
	for _, chunk := range l.held {
		for _, row := range chunk {
			if l.trained.has(row) {
				r.LeakedHeldOut++
				r.leaked = append(r.leaked, row)
			}
		}
	}
	for _, row := range l.task.rows {
		if slices.ContainsFunc(row.contents, l.trained.has) {
			r.LeakedTask, r.FirstTaskRow = r.LeakedTask+1, cmp.Or(r.FirstTaskRow, row.where)
			r.leaked = append(r.leaked, row.contents...)
		}
	}
	r.Stats.LeakedHeldOut, r.Stats.TaskRows, r.Stats.LeakedTask = r.LeakedHeldOut, r.TaskRows, r.LeakedTask
	if l.ownSplit {
		r.Stats.LeakedHeldOut = max(r.LeakedHeldOut, l.images.Recombined())
	}
	if l.ownSplit && l.task.heldOut {
		r.Stats.LeakedTask = max(r.LeakedTask, min(l.images.Recombined(), r.TaskRows))
	}
}

// dropTask removes what the leakAudit found about a task.
func (r *scanResult) dropTask() {
	r.TaskRows, r.LeakedTask, r.FirstTaskRow = 0, 0, ""
	r.Stats.TaskRows, r.Stats.LeakedTask = 0, 0
}

// reportLeaks logs what the last leakAudit found.
func (s *split) reportLeaks() {
	c, r := s.corpus, &s.corpus.scanned
	trainedOn := func(n, of int, noun string) string {
		verb := map[bool]string{true: "is", false: "are"}[n == 1]
		return fmt.Sprintf("%d of %s %s trained on", n, text.Count(of, noun), verb)
	}
	if n := r.LeakedHeldOut; n > 0 && len(c.settings.Validation) > 0 {
		c.log("warning: %s, "+text.Leaked+"; remove the rows of data.validation from data.path", trainedOn(n, s.heldDocs, "validation row"))
	} else if n > 0 {
		c.log("warning: %s as a near-duplicate or as the start of a longer chat, "+text.Leaked+":\n  - remove the repeats\n  - or set data.validation", trainedOn(n, s.heldDocs, "held-out row"))
	}
	s.reportImageLeaks(r.LeakedImages, r.ImageRows)
	if n := r.LeakedTask; n > 0 && c.task.heldOut {
		c.log("warning: train.task.held_out: the prompt of %d of %s is trained on (the first is %s), so the accuracy is too high%s",
			n, text.Count(r.TaskRows, "held-out row"), r.FirstTaskRow, text.Remedies(fixesForLeakedPrompts(c.settings)...))
	} else if n > 0 {
		c.log("warning: %s (the first is %s), so the accuracy is too high; remove the rows of train.task.path from data.path", trainedOn(n, r.TaskRows, "task row"), r.FirstTaskRow)
	}
}

func fixesForLeakedPrompts(s Settings) []string {
	switch {
	case len(s.Validation) > 0:
		return []string{"remove the prompts of data.validation from data.path"}
	case s.HoldoutBy == HoldoutByPrompt || s.hasPairs():
		return []string{"remove the repeats", "set train.task.path"}
	}
	return []string{"set data.holdout_by to prompt"}
}

// withoutTaskFiles removes the task's files, unless that leaves nothing to train on but
// another held-out split.
func (c *corpus) withoutTaskFiles(files []file) []file {
	held := realPaths(c.task.files)
	var kept []file
	var names []string
	for _, f := range files {
		if len(held) > 0 && !f.otherSplit && held[realPath(f.path)] {
			names = append(names, f.name)
		} else {
			kept = append(kept, f)
		}
	}
	isTraining := func(f file) bool {
		return isCandidate(f) && (f.dir == "" || f.described || !dataset.NamedHeldOut(relative(f.dir, f.path)))
	}
	if names == nil || !slices.ContainsFunc(kept, isTraining) {
		return files
	}
	c.log("data: not training on the task's %s", dataset.List(names))
	c.Correct("the files of train.task.path are not trained on")
	return kept
}

// addImages counts the images of a row for the check of leaks.
func addImages[T interface{ hash() imageref.Hash }](l *imageref.Leaks, images []T, held bool) {
	var hashes []imageref.Hash
	for _, m := range images {
		hashes = append(hashes, m.hash())
	}
	l.Add(hashes, held)
}

// hash is the same for all segments of a video.
func (m Image) hash() imageref.Hash {
	if m.Video != nil {
		return m.Video.Source
	}
	return m.Hash
}

func (r *promptSet) countImageLeaks(p *Prompts) {
	var l imageref.Leaks
	for i, q := range slices.Concat(p.Train, p.HeldOut) {
		addImages(&l, q.Images, i >= len(p.Train))
	}
	r.split.reportImageLeaks(l.Count())
}

func (s *split) reportImageLeaks(leaked, heldOut int) {
	c := s.corpus
	fix := "to keep the rows about one image together, set data.holdout_by to prompt"
	switch {
	case leaked == 0:
		return
	case len(c.settings.Validation) > 0:
		fix = "remove the images of data.validation from data.path"
	case c.settings.HoldoutBy == HoldoutByPrompt || c.settings.hasPairs() || c.settings.promptsOnly():
		fix = "rows stay together if their first prompts have the same list of images, unless nearly all have it; for a score on new images, set data.validation"
	}
	c.log("warning: an image is trained on in %d of %s with images, "+text.Leaked+"; %s", leaked, text.Count(heldOut, "held-out row"), fix)
}
