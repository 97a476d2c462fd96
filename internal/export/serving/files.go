package serving

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/eval/specialtokens"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/trained"
)

// metadataFiles are those that are read from a run on S3.
const metadataFiles = "{run.json,config.yaml,{model,adapter}/*.{json,jinja}}"

// WriteFiles writes both files of the run in a directory or on S3, but keeps any that the user has edited. A run without an
// exported tokenizer gets none. With portable, the files name no path outside the run, for use on another machine.
func WriteFiles(ctx context.Context, run string, portable bool) (written, kept []string, _ error) {
	dir, err := fetch.Dir(ctx, run, metadataFiles)
	if err != nil {
		return nil, nil, err
	}
	exports := []string{filepath.Join(dir, "model"), filepath.Join(dir, "adapter")}
	i := slices.IndexFunc(exports, func(export string) bool { return hfcache.In(export)(hfcache.TokenizerFile) })
	if i < 0 {
		return nil, nil, nil
	}
	m, err := readModel(ctx, dir, exports[i])
	if err == nil && i > 0 {
		m.Adapter, err = readAdapter(exports[i], portable || store.IsURI(run))
	}
	if err != nil {
		return nil, nil, err
	}
	files := Files(m)
	for _, name := range []string{GuideFile, Modelfile} {
		location := store.Join(run, name)
		old, err := store.ReadFile(ctx, location)
		if err == nil && IsEdited(name, old) {
			kept = append(kept, location)
			continue
		}
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			err = store.WriteFile(ctx, location, files[name])
		}
		if err != nil {
			return written, kept, err
		}
		written = append(written, location)
	}
	return written, kept, nil
}

func readModel(ctx context.Context, dir, export string) (m Model, _ error) {
	rec, err := record.LoadRun(record.At(dir).RunFile())
	if err != nil {
		return m, err
	}
	use := trained.Load(ctx, export, export)
	if use.Run == nil {
		return m, cmp.Or(use.ConfigErr, errors.New("the run's config.yaml cannot be read"))
	}
	cfg, rows := *use.Run, use.Record
	m = Model{
		Data: rec.Data, Step: rec.ExportedStep, TrainedTokenizer: cfg.Data.Tokenizer == "train",
		SequenceLength: max(cfg.Data.SequenceLength, rows.Context), ReplyTokens: rows.ReplyLimit(),
		PromptFormats: promptFormats(cfg), InstructsOnce: use.InstructsOnce, ImageTokens: use.ImageTokens, Redacted: rec.Redacted,
	}
	if cfg.Train.Generates() {
		m.CompletionLength = cfg.Train.GRPO.MaxCompletionLength
	}
	rounding := floats.Rounding{Merged: hf.IsMerged(export), Fresh: rec.Model.Weights == "fresh", Precision: cfg.Train.Precision}
	m.NeedsRounding = hfcache.DeclaredType(export) == hfcache.Float32 && rounding.NearestLoses()
	m.Family, _ = rec.Model.Family.Get()
	m.Episodes = rows.Tools
	if slices.Contains(rows.Settings, trained.CoordinatesKey) {
		m.Coordinates = cmp.Or(rows.Coordinates, boxes.Pixels) // sources may differ
	}
	if rows.Chat || !rows.Plain {
		if m.Template, err = chat.Load(export); err != nil && !errors.Is(err, chat.ErrNoTemplate) {
			return m, err
		}
	}
	tok, _ := tokenizer.Load(filepath.Join(export, hfcache.TokenizerFile)) // nil after an error
	if tok != nil && rec.Data.Serving.Request == "" && neverLearnedTemplate(rows, m.Template, tok) {
		m.Template = nil
	}
	if m.Template != nil {
		m.Data.EnableThinking = cmp.Or(m.Data.EnableThinking, string(use.Thinking))
	}
	if cfg.Train.GRPO.Episode != "" && rec.Data.Serving.Request != "" { // v0.11.0 recorded only that of the agent
		rec.Data.Serving.Agent.Function = true
	}
	m.Data.Serving = completeSurvey(rec, tok, m.Template, rows)
	if tok != nil {
		m.AddedTokens = len(cfg.Train.NewTokens) > 0 || hasAddedWords(tok)
		if rec.Redacted == nil {
			completeOldRecord(&rows, rec, m.Template, cfg.Train.NewTokens, tok)
		}
		KeepHiddenTokens(&m.Data.Serving, tok, rows)
		keepStopTokens(&m.Data.Serving, tok, m.Template, rows)
	}
	m.Data.Serving.System = use.System
	m.Data.Serving = redact.Value(m.Data.Serving) // the request in a record of v0.10.0 may have credentials
	if m.ImageTokens > 0 {
		p, err := pixels.LoadProcessor(export)
		if err != nil {
			return m, err
		}
		m.MinPixels, m.MaxPixels = p.MinPixels, p.MaxPixels
		m.TokenSide = p.PatchSize * p.MergeSize
		m.ImageTokens = p.MaxTokens()
		m.Videos = use.Videos
	}
	return m, nil
}

// neverLearnedTemplate reports whether a model is a base model that ships a chat template, as Qwen's do, and that no stage has
// trained on chats. Its texts then end with another token than the template's replies. Exports up to v0.13 do not tell.
func neverLearnedTemplate(rows trained.Record, t *chat.Template, tok *tokenizer.Tokenizer) bool {
	endOfText, _ := tok.EndOfText()
	stops := templateStops(t, tok)
	return rows.DataDigest != "" && !rows.Chat && rows.StopTokens == nil && stops != nil && !slices.Contains(stops, endOfText)
}

func promptFormats(cfg config.Config) (formats []string) {
	for _, s := range cfg.Data.Datasets() {
		format := s.Template.Prompt
		if i := rowdecode.ParseInstruction(s.Instruction); !i.IsZero() {
			format = i.Apply(cmp.Or(format, rowdecode.PromptMark))
		}
		if format != "" && !slices.Contains(formats, format) {
			formats = append(formats, format)
		}
	}
	return formats
}

// completeSurvey adds what the run's task showed. For what an older record lacks, its held-out samples stand in for the rows.
func completeSurvey(rec *record.Run, tok *tokenizer.Tokenizer, template *chat.Template, rows trained.Record) record.Serving {
	s := rec.Data.Serving
	if s.Request == "" && len(rec.HeldOutSamples) > 0 {
		var sample []Exchange
		for _, x := range rec.HeldOutSamples {
			sample = append(sample, Exchange{Prompt: x.Prompt, Reply: x.Expected})
		}
		replies := SurveyReplies(sample, tok)
		s.Answers = cmp.Or(s.Answers, replies.Answers)
		s.ThinkTags = cmp.Or(s.ThinkTags, replies.ThinkTags)
	}
	if rows.Tools {
		DescribeEpisodes(&s, template)
	}
	if s.Answers == string(score.Calls) && s.Request == "" {
		s.ToolFormat = ToolFormat(template)
	}
	task := rec.Task
	if task != nil && task.Score.Calls != nil && template != nil && template.CheckTools() == nil {
		s.ToolFormat = ToolFormat(template)
	}
	return WithScoredAnswers(s, task)
}

// WithScoredAnswers makes s greedy if the task, which may be nil, showed that a row has one right answer.
func WithScoredAnswers(s record.Serving, task *record.Task) record.Serving {
	matchesExactly := task != nil && task.Metric == "exact_match" && !hasSentences(task)
	if matchesExactly && !IsGreedy(s) {
		s.Answers = ExactAnswers
	} else if reproducesText(task) && !IsGreedy(s) {
		s.Answers = "largely fixed by their prompts"
	}
	return s
}

// reproducesText reports whether the greedy replies are so close to the expected text that a row has one right answer,
// as in extraction. Sampling then only adds errors. Summaries and chat stay far below this score.
func reproducesText(task *record.Task) bool {
	const minChrF = 70
	if task == nil || !hasSentences(task) {
		return false
	} else if task.Graded.Metric == score.EditF1 {
		return task.Score.Text.ChrF >= minChrF
	}
	return task.Graded.Value >= minChrF
}

// hasSentences reports whether a task's headline compares free text.
func hasSentences(task *record.Task) bool {
	g := task.Graded
	return g != nil && (g.Metric == score.ChrF || g.Metric == score.EditF1 && task.Score.Text != nil)
}

// hasAddedWords reports whether tok has added tokens other than tags, as the export of an earlier run may.
func hasAddedWords(tok *tokenizer.Tokenizer) bool {
	for id := range int32(tok.VocabSize()) {
		if tok.Added(id) && !tok.Special(id) && !strings.HasPrefix(string(tok.TokenBytes(id)), "<") {
			return true
		}
	}
	return false
}

// completeOldRecord corrects a record up to v0.11, which has no stop tokens, and misses tokens that are hidden for
// their spelling. The new tokens and the held-out samples stand in for the rows.
func completeOldRecord(u *trained.Record, rec *record.Run, template *chat.Template, newTokens []string, tok *tokenizer.Tokenizer) {
	answers := strings.Join(newTokens, " ")
	for _, x := range rec.HeldOutSamples {
		answers += " " + x.Expected
	}
	stops := templateStops(template, tok)
	ids := slices.DeleteFunc(tok.Encode(nil, answers), func(id int32) bool { return slices.Contains(stops, id) })
	u.HiddenTokens = u.HiddenTokens || slices.ContainsFunc(ids, func(id int32) bool { return specialtokens.Is(tok, id) })
	u.StopTokens = nil
	for _, id := range stops {
		u.StopTokens = append(u.StopTokens, string(tok.TokenBytes(id)))
	}
}

// templateStops returns the token that follows a reply in a template, which may be nil.
func templateStops(t *chat.Template, tok *tokenizer.Tokenizer) []int32 {
	const reply = "PROBE-REPLY"
	if t == nil {
		return nil
	}
	turns := []chat.Message{{Role: chat.User, Content: "A"}, {Role: chat.Assistant, Content: reply}, {Role: chat.User, Content: "B"}}
	text, _ := t.Prompt(chat.Conversation{Messages: turns}) // empty after an error
	_, after, _ := strings.Cut(text, reply)
	if ids := tok.Encode(nil, after); len(ids) > 0 && tok.Added(ids[0]) {
		return ids[:1]
	}
	return nil
}

func readAdapter(dir string, portable bool) (*Adapter, error) {
	f, err := peft.OpenFolder(dir)
	if err != nil {
		return nil, err
	}
	content, err := os.ReadFile(filepath.Join(dir, hfcache.AdapterConfigFile))
	if err != nil {
		return nil, err
	}
	a, has := new(DescribeAdapter(content)), hfcache.In(dir)
	a.QuantizedBase = f.Base.IsNF4()
	a.HasTemplateFile, a.HasGenerationConfig = has("chat_template.jinja"), has("generation_config.json")
	switch base, _, err := f.LocateBase(); {
	case err != nil || store.IsURI(base): // the merge finds the base, or says what is missing
	case hfcache.IsHubName(base):
		a.Base, a.Revision, _ = strings.Cut(base, "@")
	case !portable:
		a.Base, _ = filepath.Abs(base) // empty after an error
	}
	return a, nil
}
