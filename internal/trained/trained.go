// Package trained has the record of how a trained model is to be used. A [Recorder] makes it for a run's exports. Those may be
// published, so a [Record] holds no prompt text; [Load] adds that from the run directory. Commands then read their rows
// as in training with an [Input], and a later stage calls [Model.Inherit].
package trained

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// The keys that hold prompt text.
const (
	SystemKey      = "data.system"
	InstructionKey = "data.instruction"
	PromptKey      = "data.template.prompt"
)

// Model is how a model was trained to be used. The zero value is a model that gofsdp did not train.
type Model struct {
	Record
	Recorded bool         // the model's files have a record of its rows
	Adapter  *peft.Folder // with the identity of its base; nil for a whole model

	// The rest comes from the run directory that holds the model. Run is nil without one.
	Run         *config.Config
	ConfigFile  string
	ConfigErr   error  // why a config beside the model was not used
	System      string // data.system, or the system prompt that the rows share
	Instruction rowdecode.Instruction
	Data        record.Data
	redacted    []string // record.Run.Redacted
}

// Load reads a model. name is the model as the user named it, and local the name of its files on this machine.
// What cannot be read counts as missing, because opening the model reports it.
func Load(ctx context.Context, name, local string) (m Model) {
	dir := peft.Find(local)
	if dir != "" {
		m.Adapter, _ = peft.OpenFolder(dir)
	} else if src, _, err := peft.Resolve(local, ""); err == nil {
		dir = src.Dir
	}
	m.Record, m.Recorded = ReadRecord(dir)
	m.readRun(ctx, name, maxStages)
	if p := m.Prompts; m.Run == nil && p != nil {
		m.System, m.Instruction = p.System, rowdecode.ParseInstruction(p.Instruction)
	}
	return m
}

// ReadPrompts returns the prompts of a run directory, of a checkpoint or an export in one, or of an export that has them.
func ReadPrompts(ctx context.Context, path string) (*Prompts, error) {
	var m Model
	path = strings.TrimRight(path, "/")
	if dir, base := filepath.Split(path); strings.HasPrefix(base, "checkpoint_") {
		m.readRunIn(ctx, dir, "model", maxStages)
	} else {
		m.readRunIn(ctx, path+"/", "model", maxStages)
	}
	if m.Run == nil {
		m = Load(ctx, path, path)
	}
	if m.Run == nil && m.Prompts == nil {
		return nil, cmp.Or(m.ConfigErr, fmt.Errorf("%q is not in a run directory, which has the prompts; name the run", path))
	} else if m.Lacks(SystemKey) || m.Lacks(InstructionKey) || strings.Contains(m.Data.Serving.Variables, redact.Mark) {
		return nil, fmt.Errorf("a prompt in %q has %s in place of a credential, so it must not be shared", m.ConfigFile, redact.Mark)
	}
	variables := cmp.Or(m.Data.Serving.Variables, cmp.Or(m.Prompts, new(Prompts)).Variables)
	return &Prompts{System: m.System, Instruction: m.Instruction.String(), Variables: variables}, nil
}

const configFile = "config.yaml"

// maxStages bounds the runs that are read for one model, since a run may have replaced its own base.
const maxStages = 8

// readRun reads the run directory that holds the model. The export must have the record of that run's data, unless
// it has the run's own name and is too old to show that.
func (m *Model) readRun(ctx context.Context, name string, stages int) {
	if !store.IsURI(name) {
		resolved, err := filepath.EvalSymlinks(name)
		name = resolved
		if err != nil {
			return
		} else if base := filepath.Base(name); base == "." || base == ".." {
			name, _ = filepath.Abs(name)
		}
	}
	dir, base := filepath.Split(strings.TrimRight(name, "/"))
	m.readRunIn(ctx, dir, base, stages)
}

// readRunIn is readRun for the export base in dir, which is empty or ends with a slash.
func (m *Model) readRunIn(ctx context.Context, dir, base string, stages int) {
	file := dir + configFile
	text, err := store.ReadFile(ctx, file)
	var content []byte
	if err == nil {
		content, err = store.ReadFile(ctx, dir+"run.json")
	}
	if store.IsOutage(err) {
		m.ConfigErr = err
	}
	if err != nil {
		return
	}
	var cfg config.Config
	b := config.Bind(&cfg)
	b.Set("data.chat_rendering=whole") // what the releases without these keys did
	b.Set("data.holdout_hash=" + data.HoldoutHashFull)
	b.Load(file, text)
	cfg.Run.StoragePath, cfg.Data.CacheDir = "runs", "" // they are not used, and earlier releases accepted more of them
	if b.Check() != nil {
		m.ConfigErr = fmt.Errorf("%q is not a valid config, so its settings are not used; gofsdp plan shows its mistakes", file)
		return
	}
	cfg.Data, _ = cfg.Train.DataSettings(cfg.Data) // checked above
	var run struct {
		Redacted []string
		Data     record.Data
	}
	_ = json.Unmarshal(content, &run) // an unreadable record counts as an old one
	fingerprint, _ := run.Data.Fingerprint.Get()
	isSameRun := strings.HasPrefix(fingerprint, m.DataDigest)
	if m.DataDigest == "" { // an export up to v0.13
		own := recordOf(cfg.Data)
		isSameRun = m.Recorded && m.Prompts == nil && own.Chat == m.Chat && own.WholeRows == m.WholeRows &&
			slices.Equal(own.Settings, m.Settings)
	}
	isOtherRun := m.DataDigest != "" && fingerprint != "" // as when a model was copied over the run's own
	if !isSameRun && (isOtherRun || base != "model" && base != "adapter") {
		return
	}
	m.Run, m.ConfigFile, m.redacted = &cfg, file, run.Redacted
	m.Data = run.Data
	m.System = cmp.Or(run.Data.Serving.System, cfg.Data.System)
	m.Instruction = sharedInstruction(cfg.Data)
	if text := run.Data.Serving.Instruction; text != "" {
		m.Instruction = rowdecode.ParseInstruction(text)
	} else if m.Instruction.IsZero() && stages > 1 && m.DataDigest == "" {
		m.Instruction = instructionInRow(ctx, cfg.Model, run.Data.Serving.Request, stages-1)
	}
	// A template puts its text before the tags in a row's prompt, and an image column its images before that.
	m.Instruction.LeadsMedia = m.Instruction.LeadsMedia || textLeadsMedia(run.Data.Serving.Request, m.Instruction.Before)
	m.HiddenTokens = m.HiddenTokens || run.Data.Serving.SpecialTokens
	m.Scoring = cmp.Or(m.Scoring, scoringOf(cfg.Train.Task).Migrated())
}

// textLeadsMedia reports whether the first user message of a request has images or videos, and begins with that text.
func textLeadsMedia(request, text string) bool {
	users := userMessages[[]struct{ Text string }](request)
	return text != "" && len(users) > 0 && len(users[0]) > 1 && strings.HasPrefix(users[0][0].Text, text)
}

// userMessages returns the content of each user message of a request. That of another type than T is empty.
func userMessages[T any](request string) (contents []T) {
	var row struct {
		Messages []struct {
			Role    string
			Content T
		}
	}
	_ = json.Unmarshal([]byte(request), &row)
	for _, m := range row.Messages {
		if m.Role == "user" {
			contents = append(contents, m.Content)
		}
	}
	return contents
}

// instructionInRow returns the instruction of a stage's base, if the stage's rows had it already and so needed no
// template. request is one of those rows. Runs after v0.13 record the result.
func instructionInRow(ctx context.Context, base, request string, stages int) rowdecode.Instruction {
	var earlier Model
	if !store.IsURI(base) {
		earlier.readRun(ctx, base, stages)
	}
	for _, content := range userMessages[string](request) {
		if earlier.Instruction.Apply(content) == content {
			return earlier.Instruction
		}
	}
	return rowdecode.Instruction{}
}

// Lacks reports whether the model was trained with the text of SystemKey or InstructionKey, and that text is not known.
func (m Model) Lacks(key string) bool {
	switch {
	case m.Run != nil && key == SystemKey:
		return m.isRedacted(key, m.System) || m.HasSystem && m.System == ""
	case m.Run != nil:
		return m.isRedacted(key, m.Instruction.Before+m.Instruction.After) || m.HasInstruction && m.Instruction.IsZero()
	case m.Prompts != nil:
		return false
	case key == SystemKey:
		return m.HasSystem || slices.Contains(m.Settings, SystemKey)
	}
	return m.HasInstruction
}

// forRows returns m without the prompts that only its rows had, where those of s have their own.
func (m Model) forRows(ctx context.Context, s data.Settings) Model {
	if m.InstructionInRows && !s.SharedInstruction(ctx).IsZero() {
		m.HasInstruction, m.Instruction = false, rowdecode.Instruction{}
		if m.Prompts != nil {
			m.Prompts = &Prompts{System: m.Prompts.System, Variables: m.Prompts.Variables}
		}
	}
	return m
}

// MayLackInstruction reports whether the model had a prompt template that is not known, and a record of v0.12 or
// earlier. Such a record has no stop tokens, and does not say whether the template had fixed text.
func (m Model) MayLackInstruction() bool {
	return m.Run == nil && m.Chat && m.StopTokens == nil && !m.HasInstruction && slices.Contains(m.Settings, PromptKey)
}

// LackError explains Lacks. flag is how the user gives the text, without its value.
func (m Model) LackError(key, flag string) error {
	what := "a system prompt"
	if key == InstructionKey {
		what = "an instruction"
	}
	give := flag + "TEXT"
	if m.Run != nil && strings.Contains(m.System+m.Instruction.String(), redact.Mark) {
		return fmt.Errorf("the model was trained with %s in which %s has %s in place of a credential; give the whole text with %s",
			what, m.ConfigFile, redact.Mark, give)
	}
	return fmt.Errorf("the model was trained with %s, which only its run directory has:\n  - use the model in that directory\n"+
		"  - give the text with %s\n  - or do without it: %s''", what, give, flag)
}

// isRedacted reports whether a value that a key of the data section has taken from the run has lost a credential there.
// It may come from that key, from that of a source, or from a template of the task.
func (m Model) isRedacted(key, value string) bool {
	if !strings.Contains(value, redact.Mark) {
		return false
	}
	// An earlier release did not list the redacted keys.
	return m.redacted == nil || slices.ContainsFunc(m.redacted, func(other string) bool {
		isTaskTemplate := strings.HasPrefix(key, "data.template.") && strings.HasPrefix(other, "train.task.")
		hasInstruction := key == InstructionKey && strings.Contains(other, ".template.")
		return strings.HasPrefix(other, "data.") && (strings.HasSuffix(other, key[len("data"):]) || hasInstruction) || isTaskTemplate
	})
}
