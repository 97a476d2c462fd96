package trained

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// Reason explains an inherited value.
const Reason = "as in the model's training"

// DropoutKey is the one inherited key that depends on the stage's objective and adapters.
const DropoutKey = "train.lora.dropout"

const (
	completionKey = "data.template.completion"
	chosenKey     = "data.template.chosen"
	rejectedKey   = "data.template.rejected"
	eachKey       = "data.template.each"
	taskPromptKey = "train.task.prompt"
	taskAnswerKey = "train.task.answer"
	minTokensKey  = "data.images.min_tokens"
)

// stageKeys are the keys that a later stage can inherit. The thinking mode, stop tokens and
// hidden tokens need none, because each export passes them on in its own files.
var stageKeys = []string{
	SystemKey, InstructionKey, PromptKey, completionKey, chosenKey, rejectedKey, eachKey, ChatKey, DropoutKey, taskPromptKey, taskAnswerKey,
	ImageLimitKey, minTokensKey, "data.videos.fps", "data.videos.max_frames", "data.videos.frame_tokens",
}

// OpenKeys returns the keys that the run of cfg may inherit. given is the result of config.Config.Given.
func OpenKeys(cfg config.Config, given map[string]config.Source) []string {
	if cfg.Data.Random() || cfg.Train.Infers() || cfg.Train.Weights == "fresh" {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(stageKeys), func(key string) bool { return given[key] != config.Source{} })
}

// Stage is what a run that starts from a model takes from its training.
type Stage struct {
	Values map[string]string // by key, in the syntax of --set
	Notes  []string
}

// oldRecordNote explains Model.MayLackInstruction.
const oldRecordNote = "the model was trained with a prompt template, which only its run directory has; " +
	"if that had an instruction, give it in " + InstructionKey

// Inherit returns the values of the open keys for a later stage, whose paths in cfg are local. With an empty
// train.objective, the rows decide between examples and pairs. It fails if the stage needs a prompt of training that is not known.
func (m Model) Inherit(ctx context.Context, cfg config.Config, open []string) (s Stage, _ error) {
	s.Values = m.mediaLimits(cfg.Data, open)
	if p := m.dropout(cfg); p > 0 && cfg.Train.Supervised() {
		s.Values[DropoutKey] = fmt.Sprint(p)
	}
	isPromptKey := func(key string) bool {
		return key == SystemKey || key == InstructionKey || key == PromptKey || key == ChatKey
	}
	if (m.Recorded || m.Run != nil) && slices.ContainsFunc(open, isPromptKey) {
		if err := m.inheritPrompts(ctx, &s, cfg, open); err != nil {
			return Stage{}, exit.User(err)
		}
	}
	maps.DeleteFunc(s.Values, func(key, _ string) bool { return !slices.Contains(open, key) })
	if len(cfg.Train.Task.Path) > 0 && slices.Contains(open, taskPromptKey) && slices.Contains(open, taskAnswerKey) {
		return s, exit.User(m.inheritTask(ctx, &s, cfg.With(s.Values)))
	}
	return s, nil
}

// inheritTask reads the task's files with an earlier stage's templates if those of cfg cannot, as eval does.
func (m Model) inheritTask(ctx context.Context, s *Stage, cfg config.Config) error {
	rows := cfg.Data
	rows.Path, rows.Format = cfg.Train.Task.Path, data.FormatAuto
	earlier := m.readingFor(ctx, rows, cfg)
	t := earlier.template
	stage := earlier.stage
	if !earlier.otherTask {
		if other := m.stageWithLabels(ctx, rows, cfg); other.Run != nil {
			return otherPromptsError(other)
		}
	}
	if t.Prompt == "" || t.Completion == "" || t.Each != "" {
		return nil
	}
	if earlier.otherTask {
		i, own := stage.Instruction, cfg.Data.Instruction
		if i.String() != own && !isChat(t.Prompt) && !strings.Contains(i.Before+i.After, "{") {
			t.Prompt = i.Before + t.Prompt + i.After
			if rowdecode.HasFixedText(t.Prompt) { // it replaces data.instruction
				own = i.String()
			}
		}
		if i.String() != own || stage.System != cfg.Data.System {
			return otherPromptsError(stage)
		}
	}
	s.Values[taskPromptKey], s.Values[taskAnswerKey] = t.Prompt, t.Completion
	return nil
}

func otherPromptsError(stage Model) error {
	return fmt.Errorf("train.task.path: the rows seem to be those of the stage in %s, which had another system prompt or instruction%s",
		stage.ConfigFile, text.Remedies("score them after the run with gofsdp eval --task, which can prompt them as that stage did",
			"to score them with this stage's prompts, set "+taskPromptKey+" and "+taskAnswerKey))
}

func (m Model) mediaLimits(own data.Settings, open []string) map[string]string {
	least, most := m.ImageMinTokens, m.ImageTokens
	if !slices.Contains(open, ImageLimitKey) { // an inherited limit yields to the one that is set
		least = min(least, own.Images.MaxTokens)
	} else if most > 0 {
		most = max(most, own.Images.MinTokens)
	}
	values := map[string]string{}
	for key, value := range map[string]int{
		ImageLimitKey: most, minTokensKey: least, "data.videos.max_frames": m.Videos.MaxFrames, "data.videos.frame_tokens": m.Videos.FrameTokens,
	} {
		if value > 0 {
			values[key] = fmt.Sprint(value)
		}
	}
	if m.Videos.FPS > 0 {
		values["data.videos.fps"] = fmt.Sprint(m.Videos.FPS)
	}
	return values
}

// dropout returns that of the adapter which the stage continues, or which was merged into the base of its new one.
func (m Model) dropout(cfg config.Config) float64 {
	switch {
	case m.Adapter != nil:
		return m.Adapter.Dropout()
	case m.Run != nil && cfg.Train.LoRA.Rank > 0:
		return m.Run.Train.LoRA.Dropout
	}
	return 0
}

// inheritPrompts adds the templates, the instruction, the system prompt and the chat format.
func (m Model) inheritPrompts(ctx context.Context, s *Stage, cfg config.Config, open []string) error {
	_, tok, _ := cfg.Train.OpenTokenizer(cfg.Model) // opening the model reports the error
	datasets := slices.DeleteFunc(readDatasets(ctx, cfg), func(d *dataset) bool {
		return d.isRendered() || tok != nil && d.choosesPrompt() && data.SurveyPrompts(ctx, d.settings, tok, false).HasFormat()
	})
	templates := map[string]string{}
	if slices.Contains(open, PromptKey) {
		templates = m.sharedTemplates(datasets)
	}
	if len(templates) == 0 {
		datasets = slices.DeleteFunc(datasets, func(d *dataset) bool {
			return d.table == nil || isPlainText(ctx, d.settings, !d.train.Generates())
		})
	}
	if len(datasets) == 0 {
		return nil
	}
	maps.Copy(s.Values, templates)
	if slices.Contains(open, InstructionKey) {
		if err := m.forRows(ctx, datasets[0].settings).inheritInstruction(ctx, s, datasets); err != nil {
			return err
		}
	}

	asksForPlain := !slices.Contains(open, ChatKey) && !cfg.Data.Template.Chat && m.Run != nil && m.Run.Data.Template.Chat
	switch {
	case !slices.Contains(open, SystemKey) || asksForPlain: // a system prompt would make chats of its rows
	case !m.Lacks(SystemKey):
		if m.System != "" {
			s.Values[SystemKey] = m.System
		}
	case slices.ContainsFunc(datasets, (*dataset).lacksSystem):
		return m.LackError(SystemKey, "--set "+SystemKey+"=")
	}
	// Without this value, prompts with answers become chats.
	g := cfg.Train.GRPO
	needsChats := cfg.Data.ChatTemplate+g.EnvironmentFactory+g.Episode != "" || len(g.Tools) > 0
	if m.keepsPromptsPlain() && !m.Chat && !needsChats {
		s.Values[ChatKey] = "false"
	}
	return nil
}

// inheritInstruction sets data.instruction, unless the stage's templates word all its prompts.
func (m Model) inheritInstruction(ctx context.Context, s *Stage, datasets []*dataset) error {
	lacking := slices.IndexFunc(datasets, func(d *dataset) bool { return !hasOwnWording(d.settings.Template) })
	switch {
	case lacking < 0:
	case m.Lacks(InstructionKey):
		return m.LackError(InstructionKey, "--set "+InstructionKey+"=")
	case m.MayLackInstruction():
		s.Notes = append(s.Notes, oldRecordNote)
	case !m.Instruction.IsZero():
		for _, d := range datasets {
			if t := d.settings.Template; hasOwnWording(t) && InstructionIn(t).Before != m.Instruction.Before {
				file := cmp.Or(m.ConfigFile, hfcache.TokenizerConfigFile)
				return fmt.Errorf("the model was trained with the instruction %.60q (see %s), but the source %s words its prompts otherwise than %s%s",
					m.Instruction, file, d.settings.Path[0], datasets[lacking].settings.Path[0],
					text.Remedies("to give it to all sources, set "+InstructionKey+" to it",
						"to give it to some, put it in their template.prompt, and --set "+InstructionKey+"=''"))
			}
		}
		s.Values[InstructionKey] = m.Instruction.String()
		return m.checkOwnInstruction(ctx, datasets[lacking].settings)
	}
	return nil
}

// checkOwnInstruction rejects rows that all begin with lines, or a label, which the model's did not have, and which lack its instruction.
// They are probably of another task, whose prompts must not get that instruction too.
func (m Model) checkOwnInstruction(ctx context.Context, rows data.Settings) error {
	own := strings.TrimSpace(strings.TrimPrefix(rows.SharedInstruction(ctx).Before, rowdecode.AlpacaHeadings[chat.User]))
	if own == "" {
		own = rows.SharedLabel(ctx)
	}
	trained := strings.TrimSpace(m.Instruction.Before)
	known := append(userMessages[string](m.Data.Serving.Request), trained)
	if own == "" || strings.Contains(own, trained) || slices.ContainsFunc(known, func(s string) bool { return strings.Contains(s, own) }) {
		return nil
	}
	return fmt.Errorf("the model was trained with the instruction %.60q, but the prompts of %s begin with their own, %.60q%s",
		trained, rows.Path[0], own, text.Remedies("for another task, --set "+InstructionKey+"=''",
			"to give them both, set "+InstructionKey+" to the model's"))
}
