package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/jinja"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/data/splitmix"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// corpus streams the documents of a set of files, any number of times. Between
// passes it keeps one bit per document in memory.
type corpus struct {
	*decoder
	reporter
	files   []file   // of data.path or of each source, then of data.validation
	listed  []file   // files, before any sample was taken
	ignored []file   // that a guess about a directory has left out; see checkOutcome
	strays  []string // see file
	sources []*sourceReader
	task    taskIndex
	split   *split
	scanned scanResult // of the last scan

	ownFiles map[string][]string // see keepOwnFiles; the sources share it
	ownKey   string              // starts the key of a source

	cacheDir     string      // for scan files; "" keeps none
	scanFile     string      // the name of the one that has scanned, or ""
	heldOutRows  *scanWriter // during a scan that is being stored
	isTokenizing bool        // the current pass writes the token file
	isScanning   bool        // the current pass needs document.hashWords

	images *ImageTable // nil makes a row with an image bad
	// onImage, if set, sees each image in place of images, and none is opened.
	onImage func(root imageref.Root, s imageref.Source)
	// onImagePath, if set, sees the path of each image file before it is opened.
	onImagePath func(imageReference)

	missingBytes []byte // that the tokenizer has no token for
	replay       replayPool
	// onBadRow, if set, sees each skipped row, and ends the pass by returning false.
	onBadRow func(rows.Row, error) bool
}

// emptyCorpus returns a corpus without files. log may be nil.
func emptyCorpus(x *decoder, log func(string, ...any)) *corpus {
	c := &corpus{decoder: x, log: orDiscard(log), logged: map[string]bool{}, ownFiles: map[string][]string{}}
	c.split = &split{corpus: c}
	if len(x.settings.Validation) == 0 {
		c.split.threshold = x.settings.Holdout
	}
	return c
}

// newCorpus lists the files of s. t may be nil, if the rows are not tokenized.
func newCorpus(ctx context.Context, s Settings, t *tokenizer.Tokenizer, log func(string, ...any)) (*corpus, error) {
	return newTrainingCorpus(ctx, s, taskIndex{}, t, log)
}

// newTrainingCorpus is newCorpus for a run with a task.
func newTrainingCorpus(ctx context.Context, s Settings, task taskIndex, t *tokenizer.Tokenizer, log func(string, ...any)) (*corpus, error) {
	x, err := newDecoder(s, t)
	if err != nil {
		return nil, err
	}
	c := emptyCorpus(x, log)
	c.task, c.images = task, NewImageTable(s).withSampleOf(ctx)
	var validation []file
	if len(s.Validation) > 0 {
		if validation, err = listFiles(ctx, s, "data.validation", s.Validation, dataset.Validation, c.log); err != nil {
			return nil, err
		}
		validation = c.selectSplits(validation, dataset.Validation)
		for i := range validation {
			validation[i].validation = true
		}
	}
	if len(s.Sources) > 0 {
		err = c.listSources(ctx, s, validation)
	} else {
		c.files, err = c.listTraining(ctx, validation)
		c.files = append(c.files, validation...)
	}
	if err != nil {
		return c, err
	}
	if slices.ContainsFunc(c.files, func(f file) bool { return f.besideUncommitted }) {
		c.Correct(uncommittedCorrection)
	}
	for _, f := range c.files {
		if f.correction != "" {
			c.Correct(f.correction)
		}
	}
	c.listed = c.files
	return c, c.takeSample(ctx)
}

// listTraining returns the files of data.path, without those of the validation set and the task.
func (c *corpus) listTraining(ctx context.Context, validation []file) ([]file, error) {
	use := dataset.Training
	if c.settings.Holdout == holdOutAll {
		use = dataset.Testing
	}
	files, err := listFiles(ctx, c.settings, "data.path", c.settings.Path, use, c.log)
	if err != nil {
		return nil, err
	}
	files = c.keepOwnFiles(files)
	for _, f := range files {
		c.ignored = append(c.ignored, f.ignored...)
		c.strays = append(c.strays, f.strays...)
	}
	if held := realPaths(validation); len(held) > 0 {
		if files = slices.DeleteFunc(files, func(f file) bool { return held[realPath(f.path)] }); !slices.ContainsFunc(files, isCandidate) {
			return nil, errors.New("data.validation: includes every file of data.path, which leaves nothing to train on")
		}
	}
	// Names are examined last: what remains of a folder may need no choice of split.
	return c.selectSplits(c.withoutTaskFiles(files), use), nil
}

func orDiscard(log func(string, ...any)) func(string, ...any) {
	if log == nil {
		return func(string, ...any) {}
	}
	return log
}

func (p *pass) logOnce(format string, args ...any) {
	p.corpus.logOnce(p.source.prefix(), format, args...)
}

// errStop ends a pass early without an error; errFull does so for the files of data.path or a source.
var (
	errStop = errors.New("stop")
	errFull = errors.New("data.max_bytes reached")
)

// pass is one reading of the corpus.
type pass struct {
	*corpus
	*decoder               // of source, in place of the corpus's
	source   *sourceReader // of the current file; may be nil
	input    *rows.File    // the current file
	number   int           // of the current row or text file in source
	ctx      context.Context
	visit    func(*document) error
	aborted  error  // from ctx or visit
	used     int64  // bytes counted against data.max_bytes
	checksum uint64 // of the current file's documents
	buf      []byte
	layout   *rowdecode.Layout // of the current file, once it is chosen
	decoded  *decodedRow       // see decodeAhead

	scanAhead *scanAhead // of the current file, from its first video that has no scan
}

// each calls visit for every document in order. The pointer is valid during the
// call; a copy of the document stays valid.
func (c *corpus) each(ctx context.Context, visit func(*document) error) error {
	p := &pass{corpus: c, decoder: c.decoder, ctx: ctx, visit: visit}
	results := make([]error, len(c.files))
	failed := 0
	full := false
	for i := range c.files {
		f := &c.files[i]
		if f.source != p.source {
			p.source, p.decoder, p.number, p.used, full = f.source, c.decoderOf(f.source), 0, 0, false
		}
		f.counts = rowCounts{}
		if full && !f.validation {
			continue
		}
		p.checksum = 1
		err := p.readFile(f)
		p.scanAhead.stop()
		p.scanAhead = nil
		if err == errFull {
			full, err = true, nil
		}
		switch {
		case p.aborted == errStop:
			return nil
		case p.aborted != nil:
			return p.aborted
		case err != nil:
			results[i] = err
			if failed++; failed > maxListed {
				return p.judgeFiles(results[:i+1])
			}
		case f.checksum != 0 && f.checksum != p.checksum:
			return f.blame(fmt.Errorf("%s changed while it was read; start again when nothing writes to it", f.path))
		}
		f.checksum = p.checksum
	}
	return p.judgeFiles(results)
}

func (p *pass) emit(d *document) error {
	p.checksum, d.number = splitmix.Mix(p.checksum+d.checksum()), p.number
	p.observe(d)
	p.aborted = p.visit(d)
	return p.aborted
}

// poll reports progress and checks for cancellation.
func (p *pass) poll() error {
	progress.Tick(p.ctx)
	p.aborted = context.Cause(p.ctx)
	return p.aborted
}

// reserve counts a document against data.max_bytes.
func (p *pass) reserve(f *file, size int64) error {
	switch limit := p.settings.MaxBytes; {
	case limit <= 0 || f.validation || p.used+size <= limit:
		p.used += size
		return nil
	case p.used == 0:
		p.aborted = fmt.Errorf("data.max_bytes: %d is less than the first document, in %s, of %d bytes; raise it or set 0 for all", limit, f.name, size)
	}
	return errFull
}

func (p *pass) readFile(f *file) error {
	in, err := f.contents().Open()
	if err != nil {
		return fmt.Errorf("cannot read: %w", err)
	}
	defer in.Close()
	format, err := p.formatOf(f, in)
	switch {
	case err != nil:
		return err
	case format != FormatText:
		return p.readRows(f, in, format)
	case p.settings.Rows == rowdecode.PreferenceRows:
		return fmt.Errorf("%w, but %s is read as plain text; set data.format to its format, or train.objective to sft", chat.ErrNoPairs, f.path)
	case p.TrainsOnPrompts:
		return fmt.Errorf(`%s is read as plain text, but GRPO needs rows such as {"prompt": "..."}; save it as JSONL, or set data.format to its format`, f.path)
	case p.settings.Template.IsSet() || !isAuto(p.settings.Rows) && p.settings.Rows != "text":
		return fmt.Errorf("%s is read as plain text, which has no columns; set data.format to its format", f.path)
	}
	if sampled, err := p.nextRow(f); !sampled {
		f.textBytes = 0
		if err == nil {
			f.counts.leaveOut(rowcount.NotSampled, 1)
		}
		return err
	}
	if err := p.reserve(f, f.size); err != nil {
		return err
	}
	f.counts.account.Read++
	if isAuto(p.settings.Format) {
		f.detected = strings.TrimSpace(in.Compression + " plain text")
	}
	return p.readText(f, in)
}

func (p *pass) formatOf(f *file, in *rows.File) (string, error) {
	switch format := p.settings.Format; {
	case in.IsLFSPointer() && !p.settings.Allows(AllowUnusedData):
		return in.Format("") // which names the pointer
	case f.knownText:
		return FormatText, nil
	case isAuto(format):
		return in.Format("")
	case format != FormatText:
		return in.Format(format)
	}
	if detected, err := in.Format(""); err != nil {
		p.logOnce("warning: %v", err)
	} else if detected != FormatText {
		p.logOnce("warning: %s looks like %s, but data.format is text, so its raw syntax is used as text; set data.format to auto", f.path, detected)
	}
	return FormatText, nil
}

// pollRows is the number of rows between two polls, unless they are long.
const pollRows = 64

// rowsAfterFailure are decoded after a bad row, to learn whether skipping such rows would help.
const rowsAfterFailure = 200

func (p *pass) readRows(f *file, in *rows.File, format string) error {
	var decode func(*document) error
	var d document
	var failure error // of the first bad row, unless those are skipped
	seen, probed := 0, 0
	f.skipped, p.input = badRows{}, in
	p.Tokenizing = p.isTokenizing && p.settings.MaxBytes == 0 // which counts the bytes of messages
	delete(p.audits, f.path)
	defer func() {
		for _, name := range in.Corrections() {
			p.Correct(name)
		}
		f.counts.leaveOut(rowcount.RepeatedHeader, in.RepeatedHeaders())
	}()
	options := rows.Options{Format: format, Columns: p.Columns, Select: p.SelectColumns, ChooseList: p.chooseList, IsMessage: p.IsMessage}
	if p.images != nil || p.onImage != nil {
		options.KeepBinary = p.MayHoldImages
	}
	if p.corpus.tokenizer != nil { // other callers may pass on a row's JSON
		options.TypedLists = func(column string) bool { return p.layout != nil && p.layout.ReadsIntegers(column) }
	}
	for row, err := range p.decodeAhead(f, limitChats(p.items(f, in, options))) {
		if seen++; (seen%pollRows == 1 || row.Size() > pieceBytes || d.images != nil) && p.poll() != nil {
			return p.aborted
		}
		// Each row that awaits a reply has its own layout, so that no row can make the others fail.
		if err == nil && (decode == nil || p.Unanswered) {
			decode, err = p.chooseLayout(f, row, strings.TrimSpace(in.Compression+" "+format))
			if _, unknown := errors.AsType[rows.UnknownColumns](err); unknown && in.LacksHeader() {
				return missingHeaderError(f, row, format)
			} else if err != nil && p.settings.BadRows != skipBadRows {
				return cmp.Or(failure, err)
			}
		}
		if sampled, err := p.nextRow(f); err != nil {
			return cmp.Or(failure, err)
		} else if !sampled {
			f.counts.usable++
			f.counts.leaveOut(rowcount.NotSampled, 1)
			continue
		}
		d = document{Row: row, file: f}
		if p.decoded != nil {
			d = p.decoded.doc
		}
		if err == nil {
			err = decodeRow(&d, decode)
		}
		f.counts.add(&d, err)
		if failure != nil {
			if probed++; probed == rowsAfterFailure {
				break
			}
			continue
		}
		if isLeftOut(err) {
			continue
		} else if err != nil {
			failure = p.settings.rejectRow(err)
			if _, skippable := failure.(skippableError); skippable {
				continue
			} else if failure != nil {
				return failure
			}
			f.skipped.add(err)
			if p.onBadRow != nil && !p.onBadRow(row, err) {
				p.aborted = errStop
				return errStop
			}
			continue
		}
		if err := p.reserve(f, d.Size()); err != nil {
			return err
		}
		f.counts.account.Read++
		if p.decoded == nil {
			p.buf = d.hashRow(p.buf)
		}
		if err := p.emit(&d); err != nil {
			return err
		}
	}
	return failure
}

// headerlessError is the rows.UnknownColumns of a file without a header.
type headerlessError struct {
	error
	columns rows.UnknownColumns
}

func (e headerlessError) Unwrap() error { return e.columns }

func missingHeaderError(f *file, row rows.Row, format string) error {
	problem := fmt.Sprintf("%s seems to have no header, because its first line looks like a row: %.40q; ", f.path, row.Keys())
	const isHeader = ", or if that line is the header, " + columns.Hint
	if format == rows.XLSX {
		return errors.New(problem + "add a line that names the columns, such as prompt and completion" + isHeader)
	}
	const numbers = "number its columns, as in gofsdp init --prompt-column column_1 --answer-column column_2"
	return headerlessError{errors.New(problem + numbers + isHeader), row.Keys()}
}

func decodeRow(d *document, decode func(*document) error) error {
	if err := decode(d); err != nil {
		return d.Row.Bad(err)
	}
	for text := range d.Texts {
		if longWord(text) >= 0 {
			return d.Row.Bad(errLongWord)
		}
	}
	return nil
}

// rejectRow returns nil if err concerns one row and such rows are skipped.
// Errors for which a template is at fault are fatal.
func (s Settings) rejectRow(err error) error {
	if cause, ok := errors.AsType[processorError](err); ok {
		return cause.error
	}
	if _, ok := errors.AsType[*rows.BadRowError](err); !ok || jinja.IsFatal(err) || errors.Is(err, errPreference) || errors.Is(err, rowdecode.ErrOtherTemplate) ||
		errors.Is(err, errImageChanged) || errors.Is(err, errImageCache) || isDecoderError(err) || errors.Is(err, chat.ErrDropsImages) {
		return err
	}
	if s.BadRows == skipBadRows {
		return nil
	} else if errors.Is(err, chat.ErrDropsCalls) || errors.Is(err, rowdecode.ErrNestedPrompt) {
		return err
	}
	return skippableError{cause: err}
}

// skippableError is the error of a row that data.bad_rows could skip.
type skippableError struct {
	cause  error
	futile bool // most rows are bad, so skipping is not advised
}

func (e skippableError) Unwrap() error { return e.cause }

func (e skippableError) Is(target error) bool { return target == chat.ErrSkippable && !e.futile }

func (e skippableError) Error() string {
	if e.futile {
		return e.cause.Error()
	}
	return e.cause.Error() + " (to leave out such rows, set data.bad_rows to skip)"
}

// logFormats reports what the last pass detected and skipped.
func (c *corpus) logFormats() {
	const maxNamed = 3
	var formats []string
	names := map[string][]string{}
	for _, f := range c.files {
		if f.detected != "" && names[f.detected] == nil {
			formats = append(formats, f.detected)
		}
		names[f.detected] = append(names[f.detected], f.name)
	}
	for i, format := range formats {
		if files := names[format]; len(files) > maxNamed {
			formats[i] += " in " + text.Count(len(files), "file")
		} else {
			formats[i] += " in " + strings.Join(files, ", ")
		}
	}
	if len(formats) > 0 {
		c.logOnce("", "data: detected %s", strings.Join(formats, "; "))
	}
	skippedIn(c.files).report(&c.reporter)
}
