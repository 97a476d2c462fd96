package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/bitset"
	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/history"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// Data is a corpus ready to train on.
type Data struct {
	pack.Sets
	// Prompts is nil unless the settings are from ForPrompts. Train and HeldOut then have no packs.
	Prompts *Prompts
	// Images has those of all three. It is nil unless the settings are from ForImages.
	Images *ImageTable

	// Tokenizer is the one in use: the model's, the named or the trained one.
	// It may be nil for random data.
	Tokenizer *tokenizer.Tokenizer
	// MaxID is the greatest token id that occurs, apart from images. The model's
	// vocabulary has to be larger.
	MaxID int32
	// Fingerprint names all that packs are a function of: texts, tokenizer,
	// split, seed, sequence length and sharing. Two runs with the same one see the same
	// packs, before Dataset.LimitExamples.
	Fingerprint string
	Stats       Stats
	// TokenizerDigest identifies the tokenizer, and TemplateDigest the chat and row
	// templates. Each is empty if there is none, or if the data was opened from an index.
	TokenizerDigest, TemplateDigest string

	settings *Settings // that the packs were made with
	held     *bitset.Set
	cacheDir string
	trained  string // file name of the trained tokenizer in the cache
	findings *findings
}

// findings are results of preparation that travel in the index. Data holds them
// by pointer to stay comparable.
type findings struct {
	StopTokens   []int32
	ChatTemplate string
	Corrections  []string
	SourceEnds   []int // stored documents up to the end of each source
	Sources      []pack.SourceStats
	ScanFile     string // its name in the cache, or ""

	OwnFiles map[string][]string `json:",omitempty"`

	Rejected      string // see notes
	SkippedImages bool

	Excluded bitset.Set      // stored documents or prompts; see exclusions
	Rows     rowcount.Counts // complete only for prompts; see Data.Rows

	Requests                chat.RequestSummary
	ThinkingOn, ThinkingOff int
	ReplayMatches           bitset.Set // see replayPool

	Seen         SeenRows
	TaskVariants []uint64
	ClassEntropy float64
	Prompts      distinctPrompts

	replay  []pack.ReplayPrompt // all that divide may use
	history []byte              // encoded
}

func (d *Data) found() *findings { return cmp.Or(d.findings, &findings{}) }

// StopTokens returns the sorted ids of the tokens that end trained replies.
// Generation has to stop at these, besides the model's own stop tokens.
func (d *Data) StopTokens() []int32 { return slices.Clone(d.found().StopTokens) }

// ChatTemplate returns the source of Settings.ChatTemplate, or "" if that is not set.
func (d *Data) ChatTemplate() string { return d.found().ChatTemplate }

// Corrections describes how the data is read otherwise than by earlier releases.
// If there is none, the fingerprint is the one that those releases computed, unless
// Settings.ChatRendering changes the tokens.
func (d *Data) Corrections() []string { return slices.Clone(d.found().Corrections) }

// ThinkingReplies counts the trained replies of the training split by their enable_thinking.
// Both numbers are 0 unless the rows are chats and their template has that switch.
func (d *Data) ThinkingReplies() (on, off int) { return d.found().ThinkingOn, d.found().ThinkingOff }

// Stats tell what Open found and did.
type Stats struct {
	Documents     int           `json:"documents"`
	TextBytes     int64         `json:"text_bytes"` // of the chosen files
	TrainBytes    int64         `json:"train_text_bytes"`
	HeldOutBytes  int64         `json:"held_out_text_bytes"`
	TrainTokens   int64         `json:"train_tokens"`
	HeldOutTokens int64         `json:"held_out_tokens"`
	Cached        bool          `json:"tokens_from_cache"` // the token file was there already
	ScanTime      time.Duration `json:"scan_ns"`           // listing, reading, hashing
	TokenTime     time.Duration `json:"tokenise_ns"`       // opening or making the token file

	Skipped   int `json:"skipped_rows,omitempty"`   // bad rows
	Truncated int `json:"truncated_rows,omitempty"` // examples cut at the sequence length
	Dropped   int `json:"dropped_rows,omitempty"`   // examples that are too long or have no targets

	Incomplete  int `json:"incomplete_rows,omitempty"`   // chats of which the template leaves out a part
	MarkedWrong int `json:"marked_wrong_rows,omitempty"` // left out because their label is false

	EmptyAnswers int `json:"empty_answer_rows,omitempty"` // rows that Settings.EmptyAnswers decides about

	LeakedHeldOut int `json:"leaked_held_out_rows,omitempty"` // held-out documents that also occur in training
	TaskRows      int `json:"task_rows,omitempty"`            // of Options.Task
	LeakedTask    int `json:"leaked_task_rows,omitempty"`     // those whose prompt occurs in training

	PlainPrompts bool `json:"plain_prompts,omitempty"` // some prompts with answers are not chats
	TextRows     int  `json:"text_rows,omitempty"`     // documents that are rows of plain text
	TokenRows    int  `json:"token_rows,omitempty"`    // documents that are rows of token ids
	Images       int  `json:"images,omitempty"`        // distinct ones
	Videos       int  `json:"videos,omitempty"`        // likewise; each segment of a file counts
	VideoFiles   int  `json:"video_files,omitempty"`   // those of Videos that are not lists of frames
}

// Options tell Open about the model and the caller.
type Options struct {
	Tokenizer *tokenizer.Tokenizer             // the model's; nil if it has none
	Vocab     int                              // the model's vocabulary size, which bounds random ids
	Index     []byte                           // from Data.Index for the same settings; nil reads the corpus
	Log       func(format string, args ...any) // receives lines for the user; may be nil
	Task      TaskRows                         // its files and rows are not trained on
	History   *history.Set                     // of the model; its rows are not held out. It may be nil
}

// Open reads, splits and tokenizes the files of s, or finds their tokens in the cache. The caller closes the result.
func Open(ctx context.Context, s Settings, o Options) (*Data, error) {
	d, err := openCorpus(ctx, s, o)
	if err != nil {
		return nil, err
	}
	if err := d.addStopTokens(s.StopTokens); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

func openCorpus(ctx context.Context, s Settings, o Options) (*Data, error) {
	if err := errors.Join(s.Check()...); err != nil {
		return nil, err
	}
	if s.Random() {
		return randomData(s, o.Tokenizer, o.Vocab)
	}
	c, err := newCache(s.CacheDir, o.Log)
	if err != nil {
		return nil, err
	}
	if len(o.Index) == 0 && len(s.Sources) == 0 {
		return c.openFiles(ctx, s, o)
	} else if len(o.Index) == 0 { // what concerns all sources is worded for data.path
		log, rename := c.log, strings.NewReplacer("data.path", "data.sources").Replace
		c.log = func(format string, args ...any) { log("%s", rename(fmt.Sprintf(format, args...))) }
		d, err := c.openFiles(ctx, s, o)
		return d, reword(err, rename)
	}
	d, err := c.openIndex(ctx, s, o)
	if err != nil {
		return nil, fmt.Errorf("data.cache_dir: cannot open the prepared data: %w; do not clear the cache while a run starts", err)
	}
	return d, nil
}

// PrepareHeldOut prepares all of s.Path as one held-out set, for evaluation.
// Train is nil; s.Holdout, s.Validation, s.Sources and s.Tokenizer are ignored.
// Preference pairs are detected too. The caller closes the result.
func PrepareHeldOut(ctx context.Context, s Settings, t *tokenizer.Tokenizer, log func(format string, args ...any)) (*Data, error) {
	c, err := newCache(s.CacheDir, log)
	if err != nil {
		return nil, err
	}
	s.Holdout, s.Validation, s.Sources, s.Tokenizer, s.CompletionLength = holdOutAll, nil, nil, TokenizerModel, 0
	s.Replay, s.Limit = 0, 0
	o := Options{Tokenizer: t}
	if s.Seen != nil {
		o.History = s.Seen.History
	}
	d, err := c.openFiles(ctx, s, o)
	if errors.Is(err, errPreference) && isAuto(s.Rows) && s.Loss != lossOnAll {
		s.Rows = rowdecode.PreferenceRows
		if pairs, pairsErr := c.openFiles(ctx, s, o); !errors.Is(pairsErr, chat.ErrNoPairs) {
			d, err = pairs, pairsErr
		}
	}
	if err != nil {
		return nil, err
	}
	d.Train = nil
	if s.Seen != nil {
		s.Seen.SeenRows = d.Seen()
	}
	return d, nil
}

// openFiles loads or trains the tokenizer and prepares the files of s.
func (c cache) openFiles(ctx context.Context, s Settings, o Options) (*Data, error) {
	t, err := loadTokenizer(s, o.Tokenizer)
	if err = cmp.Or(s.CheckAnswers(), s.checkPrefill(), err); err != nil {
		return nil, err
	}
	if err := o.Task.checkImages(ctx, s, t); err != nil {
		return nil, err
	}
	var trained string
	docs, err := newTrainingCorpus(ctx, s, indexTask(ctx, s, o.Task, t, c.log), t, c.log)
	if err != nil {
		return nil, err
	}
	docs.split.history = o.History
	if s.Holdout != holdOutAll {
		docs.enforce(s.Allows)
		docs.split.protect(docs.task.contents())
	} else {
		docs.enforce(func(check string) bool { return s.Allows(check) || check != AllowUnusedData })
	}
	if err := docs.scaleSample(ctx); err != nil {
		return nil, err
	}
	var chatTemplate string
	if s.ChatTemplate != "" {
		template, err := docs.ChatTemplate()
		if err != nil {
			return nil, err
		}
		chatTemplate = template.Source()
	}
	if t == nil {
		if t, trained, err = c.trainTokenizer(ctx, docs); err != nil {
			return nil, err
		}
	}
	docs.cacheDir = c.dir
	docs.missingBytes = t.MissingBytes()
	if docs.replay, err = readReplayPrompts(ctx, s, t, c.log); err != nil {
		return nil, err
	}
	var d *Data
	if s.promptsOnly() {
		d, err = c.preparePrompts(ctx, docs, t, t.Hash())
	} else {
		d, err = c.prepare(ctx, docs, t, t.Hash())
	}
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(docs.refused(), docs.checkOutcome(d.outcome(docs))); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	if n := docs.scanned.DroppedBytes; n > 0 {
		c.log("data: the tokenizer has no token for %s of the data, such as 0x%02x, and drops them", text.Count(n, "byte"), docs.scanned.DroppedExample)
	}
	for _, note := range d.BadRowNotes() {
		c.log("data: %s", note)
	}
	d.Tokenizer, d.trained, d.findings.ChatTemplate, d.Images = t, trained, chatTemplate, docs.images
	if len(docs.ownFiles) > 0 {
		d.findings.OwnFiles = docs.ownFiles
	}
	d.keepUsedImages()
	return d, nil
}

// prepare scans the corpus and opens or builds its token file. fingerprint identifies e.
func (c cache) prepare(ctx context.Context, docs *corpus, e documentEncoder, fingerprint [32]byte) (*Data, error) {
	began := time.Now()
	b, err := newBuilder(ctx, docs, e, fingerprint)
	if err != nil {
		return nil, err
	}
	docs.split.reportLeaks()
	docs.split.noteUnusedHoldoutBy()
	scanned := time.Now()
	file, cached, err := c.tokens(ctx, b)
	if err != nil {
		return nil, err
	}
	d := &Data{MaxID: int32(file.MaxID), Stats: docs.scanned.Stats, Images: docs.images, File: file, cacheDir: c.dir}
	d.Stats.Cached, d.Stats.ScanTime, d.Stats.TokenTime = cached, scanned.Sub(began), time.Since(scanned)
	d.TokenizerDigest, d.TemplateDigest = fmt.Sprintf("sha256:%x", fingerprint), b.templateDigest(docs.settings.Template)
	d.findings = &findings{StopTokens: b.stopTokens(file), Corrections: docs.Corrections.Names, SourceEnds: docs.sourceEnds()}
	d.findings.ThinkingOn, d.findings.ThinkingOff = docs.scanned.ThinkingOn, docs.scanned.ThinkingOff
	d.findings.ReplayMatches = docs.replay.matches
	if d.findings.replay, err = docs.replay.choose(docs.settings, c.log); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	d.findings.Requests, d.findings.ClassEntropy = docs.scanned.Requests, docs.scanned.Classes.entropy(docs.scanned.Stats.Documents)
	d.findings.Seen, d.findings.history = docs.scanned.Seen, docs.scanned.History
	d.findings.TaskVariants = docs.scanned.TaskVariants
	d.findings.Rejected, d.findings.SkippedImages = b.notes.Rejected, b.notes.SkippedImages
	d.findings.ScanFile, d.findings.Prompts = docs.scanFile, docs.scanned.Prompts
	d.findings.Excluded, d.findings.Rows = docs.split.excluded.rows, docs.scanned.Account
	d.Stats.Incomplete = b.notes.Omitted.Chats
	b.notes.Omitted.report(docs)
	omitted, err := d.divide(docs.settings, e, docs.split.held)
	if err == nil {
		d.report(omitted, c.log)
		err = d.checkTargets(docs, omitted)
	}
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	d.findings.Sources = d.MeasureSources()
	for i, source := range d.findings.Sources {
		if source.TrainedTokens == 0 {
			docs.forSource(sourceKey(i)).gate(AllowUnusedData)("warning: nothing of %s is trained on, because its rows are dropped or held out; correct or remove the source", source.Name)
		}
	}
	if line := d.DescribeReplay(docs.settings.Replay, len(docs.settings.ReplayKeys) > 0); line != "" {
		c.log("%s", line)
	}
	switch {
	case 2*d.Stats.TextRows <= d.Stats.Documents:
	case docs.split.holdsOutAll():
		d.HeldOut.WarnOfCutRows(c.log)
	default:
		d.Train.WarnOfCutRows(c.log)
	}
	return d, nil
}

// divide creates the two datasets and the fingerprint.
func (d *Data) divide(s Settings, e pack.Encoder, heldOut bitset.Set) (omitted pack.Omissions, err error) {
	d.settings, d.held = new(s), &heldOut
	if s.WholeRows && d.File.OnlyText() {
		s.SharePrefixes, s.LongRows = false, "" // neither applies to plain text
	}
	rules, err := s.packingRules(d.findings.SourceEnds)
	if err != nil {
		return omitted, err
	}
	d.Fingerprint, omitted, err = d.Divide(&pack.Options{
		Length: s.SequenceLength, Seed: uint64(s.Seed), WholeRows: s.WholeRows, SharePrefixes: s.SharePrefixes, Recurrent: s.Recurrent,
		HeldOut: heldOut, Excluded: d.findings.Excluded, Rules: rules, Replay: d.findings.replay, ReplayShare: s.Replay,
		Encoder: e, FindImage: d.Images.findForPacking,
	})
	if err != nil {
		return omitted, err
	}
	for _, p := range d.ReplayPrompts() {
		d.MaxID = max(d.MaxID, slices.Max(p.IDs))
	}
	d.Stats.TrainTokens, d.Stats.HeldOutTokens = d.Train.Tokens(), d.HeldOut.Tokens()
	d.Stats.Truncated, d.Stats.Dropped = omitted.Truncated, omitted.TooLong+omitted.NoTargets
	return omitted, nil
}

// report logs and records the examples that are not used in full.
func (d *Data) report(o pack.Omissions, log func(string, ...any)) {
	d.Stats.Skipped += o.Rejected
	warn := func(verb string, n int, reason string) {
		if n > 0 {
			log("warning: %s %d of %s: %s", verb, n, text.Count(d.Stats.Documents, d.HeldOut.Noun()), reason)
		}
	}
	long := fmt.Sprintf(text.TooLong+" (%d)", d.Train.Length())
	warn("truncated", o.Truncated, long)
	rejected := "empty or rejected by the chat template"
	if hint := d.Stats.shorterMedia(); hint != "" {
		long, rejected = long+"; "+hint, "empty, with a damaged image, or rejected by the chat template"
	}
	warn("dropped", o.TooLong, long)
	if d.File.Pairs {
		warn("dropped", o.NoTargets, "an answer is empty, or both are identical")
	} else if d.File.OnlyText() {
		warn("dropped", o.NoTargets, "the text is empty")
	} else {
		warn("dropped", o.NoTargets, "no assistant message or completion")
	}
	warn("skipped", o.Rejected, rejected)
}

// shorterMedia says how to shorten rows with images or videos, or is "" if there are none.
func (s Stats) shorterMedia() string {
	switch {
	case s.Videos > 0:
		return "a video is never cut, but a lower data.videos.frame_tokens or max_frames makes it shorter"
	case s.Images > 0:
		return "an image is never cut, but a lower data.images.max_tokens makes it shorter"
	}
	return ""
}

var errNoReplies = errors.New("data.path: there is no text to predict: no row has a usable assistant message or completion")

// checkTargets rejects a split that is needed but has nothing to predict.
func (d *Data) checkTargets(docs *corpus, o pack.Omissions) error {
	evalOnly := docs.split.holdsOutAll()
	noTraining := !evalOnly && d.Train.Tokens() == int64(d.Train.Documents())
	noHeldOut := (docs.split.heldDocs > 0 || len(docs.settings.Validation) > 0) && d.HeldOut.TargetBytes() == 0 &&
		(evalOnly || docs.split.seen.Seen == 0)
	switch {
	case !noTraining && !noHeldOut:
		return nil
	case o.TooLong > 0:
		err := fmt.Errorf("data.sequence_length: too few examples fit in %d tokens; raise it (the longest has %d)", d.Train.Length(), d.File.LongestPath())
		if hint := d.Stats.shorterMedia(); hint != "" {
			err = fmt.Errorf("%w; %s", err, hint)
		}
		return err
	case (noTraining || evalOnly) && d.File.Pairs:
		return errors.New("data.path: no preference pair has two different answers that are not empty")
	case noTraining && !d.File.OnlyText():
		return fmt.Errorf("%w; %s", errNoReplies, chat.RewardHint)
	case evalOnly && !d.File.OnlyText():
		return errNoReplies
	case noTraining || evalOnly:
		return fmt.Errorf("data.path: there is no text to predict: no document has more than one token (documents: %d)", d.Stats.Documents)
	case len(docs.settings.Validation) > 0:
		return errors.New("data.validation: the files have no text to predict")
	}
	return fmt.Errorf("data.holdout: %w (documents: %d); raise data.holdout, or set it to 0 to train without validation", chat.ErrEmptyHoldout, docs.split.heldDocs)
}

// Close unmaps the tokens. No data set may be read afterwards.
func (d *Data) Close() error {
	d.Images.closeDecoder()
	return d.File.Close()
}
