package inference

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/checkpoint/usage"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/planner/trained"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

const (
	chatKey        = "data.template.chat"
	completionKey  = "data.template.completion"
	decodeLimitKey = "data.videos.decode_gigapixels"
	longRowsKey    = "data.long_rows"
	wholeRowsKey   = "data.whole_rows"
)

// ImageLimitKey is the one key that also applies to the images of a single prompt.
const ImageLimitKey = "data.images.max_tokens"

// Input is the dataset of eval or generate --input.
type Input struct {
	Args     []string       // the files as the user named them
	Explicit []string       // the keys that flags have set
	Rows     *data.Settings // from those flags, with local paths
	ForLoss  bool           // the loss is evaluated, and nothing is generated
	Task     *task.Settings // from the flags of eval --task, or nil
	GRPO     *grpo.Settings // from the flags for tools and rewards, or nil
	Trained  trained.Model
	Log      func(string, ...any)
}

// FollowTraining completes Rows and Task with the settings that the model was trained with, and
// says which. Flags win, and defaultToChats decides where neither does. It fails if the rows would lack
// a system prompt or an instruction of training.
func (in Input) FollowTraining(ctx context.Context, model Model) error {
	in.Rows.Images.MaxTokens = in.ImageLimit(model)
	in.Rows.Videos = in.VideoSettings()
	m := in.Trained
	if !in.ForLoss {
		in.Rows.CompletionLength = m.CompletionLength
	}
	var followed []string
	from := "the model's files"
	if m.Run != nil {
		in.Rows.Allow = slices.Concat(in.Rows.Allow, slices.DeleteFunc(slices.Clone(data.TaskChecks), func(check string) bool {
			return !m.Run.Data.Allows(check)
		}))
		followed, from = in.followRun(ctx, *m.Run), fmt.Sprintf("%q", m.ConfigFile)
	} else if m.Recorded {
		if err := in.checkPrompts(ctx); err != nil {
			return exit.User(err)
		}
		followed = append(in.followPrompts(), in.followRecord(ctx, m.Record)...)
	}
	if len(followed) > 0 {
		in.Log("note: reading the rows as in training, from %s: %s", from, strings.Join(followed, ", "))
	}
	in.defaultToChats(ctx, model)
	if m.Run == nil && !in.isExplicit("data.empty_answers") {
		in.Rows.EmptyAnswers = defaults.EmptyAnswers
	}
	for _, f := range usage.Fields(in.Rows) {
		if !in.isExplicit(f.Key) && m.IsRedacted(f.Key, *f.Value) {
			return exit.User(fmt.Errorf("%s has %s in place of text that looked like a credential, so the rows would differ from those of training; give the whole value with --set %[1]s=TEXT", f.Key, redact.Mark))
		}
	}
	return nil
}

// followPrompts gives the rows the prompts that were exported with the model, if any.
func (in Input) followPrompts() (followed []string) {
	p := cmp.Or(in.Trained.Prompts, new(usage.Prompts))
	if key := trained.SystemKey; p.System != "" && in.inherits(usage.Field{Key: key}) {
		in.Rows.System, followed = p.System, append(followed, key)
	}
	if key := trained.InstructionKey; p.Instruction != "" && in.inherits(usage.Field{Key: key}) {
		in.Rows.Instruction, followed = p.Instruction, append(followed, key)
	}
	return followed
}

// checkPrompts rejects prompts that would be read without the data.system or the instruction of a model outside its run directory.
func (in Input) checkPrompts(ctx context.Context) error {
	m := in.Trained
	var errs []error
	if in.inherits(usage.Field{Key: trained.SystemKey}) && m.LacksSystem(ctx, *in.Rows) {
		errs = append(errs, m.LackError(trained.SystemKey, "--set "+trained.SystemKey+"="))
	}
	if key := trained.InstructionKey; m.Lacks(key) && in.inherits(usage.Field{Key: key}) {
		errs = append(errs, m.LackError(key, "--set "+key+"="))
	}
	if errs != nil && in.ForLoss {
		probe := *in.Rows
		probe.System = "probe" // which a reading of plain text drops
		if probe.ReadingOf(ctx, probe.Path, probe.Format, true).Settings.System == "" {
			return nil
		}
	}
	return errors.Join(errs...)
}

// followEpisodes takes the run's limits of episodes, and the weights and arguments of the same rewards. It never takes code.
func (in Input) followEpisodes(followed *[]string, run config.Config) {
	own, used := in.GRPO, run.Train.GRPO
	if own == nil {
		return
	}
	if run.Data.Tools && hasTools(*own) {
		if own.Episode != "" {
			in.override(followed, "train.grpo.max_episode_calls", &own.MaxEpisodeCalls, used.MaxEpisodeCalls)
			in.override(followed, reward.MaxFailedKey, &own.MaxFailedEpisodes, used.MaxFailedEpisodes)
			in.override(followed, separateReasoningKey, &own.SeparateReasoning, used.SeparateReasoning)
		} else {
			in.override(followed, "train.grpo.max_tool_calling_iterations", &own.MaxToolCallingIterations, used.MaxToolCallingIterations)
		}
		in.override(followed, "train.grpo.max_episode_images", &own.MaxEpisodeImages, used.MaxEpisodeImages)
		in.override(followed, "train.grpo.tool_timeout", &own.ToolTimeout, used.ToolTimeout)
		if own.EnvironmentFactory != "" {
			in.override(followed, reward.MaxFailedKey, &own.MaxFailedEpisodes, used.MaxFailedEpisodes)
			in.override(followed, "train.grpo.done_attribute", &own.DoneAttribute, used.DoneAttribute)
		}
		if (own.Episode == "") == (used.Episode == "") { // the key bounds either the first prompt or each call
			own.MaxPromptLength = max(own.MaxPromptLength,
				cmp.Or(used.MaxPromptLength, run.Data.SequenceLength-used.MaxCompletionLength))
		}
	}
	if len(own.RewardWeights) == 0 && len(used.RewardWeights) > 0 &&
		slices.Equal(reward.Names(own.Rewards), reward.Names(used.Rewards)) {
		own.RewardWeights, *followed = used.RewardWeights, append(*followed, fmt.Sprint("train.grpo.reward_weights=", used.RewardWeights))
	}
	if used.RewardArguments != "" && !in.isExplicit(reward.ArgumentsKey) && sharesFunction(own.Rewards, used.Rewards) {
		own.RewardArguments, *followed = used.RewardArguments, append(*followed, reward.ArgumentsKey)
	}
}

const separateReasoningKey = "train.grpo.separate_reasoning"

// sharesFunction reports whether two lists of rewards have a Python function of the same name.
func sharesFunction(a, b []string) bool {
	return slices.ContainsFunc(a, func(entry string) bool {
		spec, _ := reward.Parse(entry)
		return spec.Kind == reward.Python && slices.Contains(reward.Names(b), reward.Names([]string{entry})[0])
	})
}

// override is inherit for a key whose default is not zero.
func (in Input) override[T comparable](followed *[]string, key string, own *T, run T) {
	if !in.isExplicit(key) && *own != run {
		*own, *followed = run, append(*followed, fmt.Sprint(key, "=", run))
	}
}

// ImageLimit returns the tokens per image that the flags set, or 0 for those of the model's training.
func (in Input) ImageLimit(model Model) int {
	if !in.isExplicit(ImageLimitKey) {
		return 0
	}
	if src, _, err := peft.Resolve(model.Name, model.Base); err == nil { // opening the model reports any error
		imagefeed.WarnOfLimit(src.Dir, in.Rows.Images.MaxTokens, in.Log)
	}
	return in.Rows.Images.MaxTokens
}

// VideoSettings returns those that the flags set, with zeros for those of the model's training.
func (in Input) VideoSettings() data.VideoSettings {
	own := in.Rows.Videos
	s := data.VideoSettings{Column: own.Column, Files: own.Files}
	if in.isExplicit(decodeLimitKey) {
		s.DecodeGigapixels = own.DecodeGigapixels
	} else if run := in.Trained.Run; run != nil {
		s.DecodeGigapixels = run.Data.Videos.DecodeGigapixels
	}
	if in.isExplicit("data.videos.fps") {
		s.FPS = own.FPS
	}
	if in.isExplicit("data.videos.max_frames") {
		s.MaxFrames = own.MaxFrames
	}
	if in.isExplicit("data.videos.frame_tokens") {
		s.FrameTokens = own.FrameTokens
	}
	return s
}

func (in Input) isExplicit(key string) bool {
	return slices.Contains(in.Explicit, key)
}

// mayChat is false if the flags ask for plain text.
func (in Input) mayChat() bool {
	return in.Rows.Template.Chat ||
		!in.isExplicit(chatKey) && !in.isExplicit("data.text_key") && in.Rows.Template.Text == "" && in.Rows.Rows != "text"
}

// inherits reports whether a setting matters here, and the flags leave it open. Any flag that selects columns
// replaces all such settings, except that naming the answer keeps the prompt.
func (in Input) inherits(f usage.Field) bool {
	ownLayout := slices.ContainsFunc(usage.Fields(in.Rows), func(flag usage.Field) bool {
		return flag.Layout && in.isExplicit(flag.Key) && !(flag.Key == completionKey && f.Key == trained.PromptKey)
	})
	if f.Key == trained.InstructionKey && in.isExplicit(trained.PromptKey) && trained.HasOwnWording(in.Rows.Template) {
		return false
	}
	matters := in.ForLoss && !f.PromptOnly || !in.ForLoss && !f.LossOnly
	return matters && !in.isExplicit(f.Key) && !(f.Layout && ownLayout) && (f.Key != "data.system" || in.mayChat())
}

func (in Input) followChat(chat bool) (followed []string) {
	if !chat || in.Rows.Template.Chat || !in.mayChat() {
		return nil
	}
	in.Rows.Template.Chat = true
	return []string{chatKey + "=true"}
}

// defaultToChats gives data.template.chat the value that a run of the model would, unless the flags or its training have decided.
// The scores of a model and of its fine-tune are then of the same format.
func (in Input) defaultToChats(ctx context.Context, model Model) {
	rows := in.Rows
	if in.isExplicit(chatKey) || rows.System != "" || !in.mayChat() || in.followsPlainRun() || in.GRPO != nil && hasTools(*in.GRPO) {
		return
	}
	tok, err := model.Tokenizer()
	if err != nil || !defaults.Chat(*rows, tok) { // opening the model reports the error
		return
	}
	prompts := in.firstPrompts(ctx, tok)
	hasPlain := slices.ContainsFunc(prompts, func(p *data.Prompt) bool { return !p.Chat })
	switch {
	case defaults.AreRendered(prompts, tok):
		if rows.Template.Chat {
			in.Log("note: the prompts have been through a chat template already, so they stay as they are")
		}
		rows.Template.Chat = false
	case rows.Template.Chat: // as in training
	case hasPlain:
		in.Log("note: reading the prompts as chats, as a run would; --set %s=false leaves them plain", chatKey)
		fallthrough
	case in.Trained.Run == nil: // transcripts become chats too, unless the model's run read them as documents
		rows.Template.Chat = true
	}
}

// followsPlainRun reports whether the model was trained on plain prompts, or the files are those of its run, whose reading holds.
func (in Input) followsPlainRun() bool {
	run := in.Trained.Run
	return in.Trained.Plain || run != nil && in.areAmong(slices.Concat(run.Data.TrainingPaths(), run.Data.Validation, run.Train.Task.Path))
}

// firstPrompts returns those of the first rows that can be read. The command's own reading reports the others.
func (in Input) firstPrompts(ctx context.Context, tok *tokenizer.Tokenizer) (prompts []*data.Prompt) {
	const maxRows = 64
	rows := 0
	for p, err := range (data.QuestionReader{Unanswered: true}).Prompts(ctx, *in.Rows, tok) {
		if err == nil {
			p.Input = strings.Clone(p.Input) // the reader reuses its buffers
			prompts = append(prompts, &p)
		}
		if rows++; rows == maxRows {
			break
		}
	}
	return prompts
}

// followWholeRows keeps the rows whole that training did. Shorter sequences than the run's would split some.
func (in Input) followWholeRows(followed *[]string, run usage.Record) {
	if !in.ForLoss || !run.WholeRows {
		return
	}
	if !in.isExplicit(wholeRowsKey) {
		inherit(followed, wholeRowsKey, &in.Rows.WholeRows, true)
	}
	if in.Rows.WholeRows && run.SequenceLength > defaultEvalLength {
		inherit(followed, "data.sequence_length", &in.Rows.SequenceLength, run.SequenceLength)
	}
}

// followRecord serves a model outside its run directory.
func (in Input) followRecord(ctx context.Context, record usage.Record) (followed []string) {
	var lacking []string
	for _, f := range usage.Fields(in.Rows) {
		switch {
		case !slices.Contains(record.Settings, f.Key) || !in.inherits(f):
		case f.Key == trained.SystemKey, f.Key == trained.InstructionKey: // checkPrompts found that the rows need none
		case f.Key == longRowsKey: // by default, no example is cut
		case f.Key == usage.CoordinatesKey && record.Coordinates != "":
			inherit(&followed, f.Key, f.Value, record.Coordinates)
		case f.Key == usage.PrefillKey && record.Prefill != "":
			*f.Value = "" // in place of the default
			inherit(&followed, f.Key, f.Value, record.Prefill)
		default:
			lacking = append(lacking, f.Key)
		}
	}
	if record.RewardArguments && in.GRPO != nil && len(in.GRPO.Rewards) > 0 && !in.isExplicit(reward.ArgumentsKey) {
		lacking = append(lacking, reward.ArgumentsKey)
	}
	if record.Tools && in.GRPO != nil && in.GRPO.Episode != "" {
		in.override(&followed, separateReasoningKey, &in.GRPO.SeparateReasoning, record.SeparateReasoning)
	}
	if record.Chat && record.Plain && !in.isExplicit(chatKey) {
		lacking = append(lacking, chatKey+" (it differed between the sources)")
	}
	if lacking != nil {
		in.Log("warning: the model was trained with settings that only its run's config.yaml holds: %s:\n  - give them with --set KEY=VALUE\n  - or use the model in its run directory",
			strings.Join(lacking, ", "))
	}
	followed = append(followed, in.followChat(record.Chat)...)
	in.followWholeRows(&followed, record)
	if in.Task != nil && (in.GRPO != nil || !slices.Contains(in.Rows.ReadingOf(ctx, in.Rows.Path, in.Rows.Format, false).Columns, "choices")) {
		in.followScoring(&followed, record.Scoring)
		inherit(&followed, "train.grpo.max_completion_length", &in.Task.MaxNewTokens, record.CompletionLength)
	}
	return followed
}

// followScoring finds and compares answers as the run did. A marker or a pattern in the flags replaces both of the run's.
func (in Input) followScoring(followed *[]string, run usage.Scoring) {
	if own := in.Task; cmp.Or(own.AnswerMarker, usage.AutoMarker) == usage.AutoMarker && own.AnswerPattern == "" {
		own.AnswerMarker = ""
		inherit(followed, "train.task.answer_marker", &own.AnswerMarker, run.Marker)
		inherit(followed, "train.task.answer_pattern", &own.AnswerPattern, run.Pattern)
	}
	inherit(followed, "train.task.aliases", &in.Task.Aliases, run.Aliases)
}

func (in Input) followRun(ctx context.Context, run config.Config) (followed []string) {
	task, rows := run.Train.Task, in.Rows
	isTask := !in.ForLoss && sameFiles(task.Path, in.Args)
	isRunData := in.areAmong(slices.Concat(run.Data.TrainingPaths(), run.Data.Validation))
	if !isTask && sameFiles(run.Data.Validation, in.Args) { // the data section reads it, and no source
		run.Data.Path, run.Data.Sources = rows.Path, nil
	}
	if !isRunData && !isTask && run.Data.System == "" { // the system prompt that the run's rows shared
		run.Data.System = in.Trained.System
	}
	// Each row of another file gets the instruction once, whatever its layout. The run's own files are read as it read them.
	if !isRunData && !isTask || in.isExplicit(trained.InstructionKey) || in.isExplicit(trained.PromptKey) {
		run.Data.Instruction, run.Data.Template = in.Trained.Instruction.String(), usage.WithoutInstruction(run.Data.Template)
	}
	if t := &run.Data.Template; in.isExplicit(completionKey) && t.Prompt != "" && t.Chosen == "" {
		t.Completion = rows.Template.Completion // the rows need not have the run's answers
	}
	r := in.reading(ctx, run)
	if r.Source >= 0 {
		followed = append(followed, fmt.Sprint("the settings of data.sources.", r.Source))
	}
	followed = append(followed, in.followChat(r.Settings.Template.Chat)...)
	own := usage.Fields(rows)
	for i, f := range usage.Fields(&r.Settings) {
		if f.IsSet() && in.inherits(f) {
			*own[i].Value, followed = *f.Value, append(followed, f.Key)
		}
	}
	rows.Format = r.Settings.Format
	if !in.isExplicit("data.include") {
		rows.Include = r.Settings.Include
	}
	inherit(&followed, "data.images.link_target", &rows.Images.LinkTarget, run.Data.Images.LinkTarget)
	inherit(&followed, "data.images.strip_prefix", &rows.Images.StripPrefix, run.Data.Images.StripPrefix)
	if root := r.Settings.Images.Root; hfcache.Exists(root) && (isRunData || isTask || in.sharesImages(ctx, run.Data)) {
		inherit(&followed, "data.images.root", &rows.Images.Root, root)
	}
	if !in.isExplicit("data.empty_answers") {
		rows.EmptyAnswers = r.Settings.EmptyAnswers
	}
	if in.ForLoss {
		if !in.isExplicit("data.bad_rows") {
			rows.BadRows = r.Settings.BadRows
		}
		if isRunData { // other files get a length that holds their examples
			inherit(&followed, "data.sequence_length", &rows.SequenceLength, run.Data.SequenceLength)
		}
	}
	in.followWholeRows(&followed, usage.Of(run.Data))
	in.followEpisodes(&followed, run)
	if in.Task != nil && isTask {
		inherit(&followed, "train.task.limit", &in.Task.Limit, task.Limit)
	}
	if in.Task != nil && (isTask || in.GRPO != nil || !slices.Contains(r.Columns, "choices")) {
		in.followScoring(&followed, in.Trained.Scoring)
		inherit(&followed, "train.task.max_new_tokens", &in.Task.MaxNewTokens, task.MaxNewTokens)
		if !isTask {
			inherit(&followed, "train.grpo.max_completion_length", &in.Task.MaxNewTokens, run.Data.CompletionLength)
		}
		inherit(&followed, "train.task.think", &in.Task.Think, task.Think)
	}
	return followed
}

// sharesImages reports whether the files are in the folder of the run's data, and their paths do not start
// there. Files elsewhere may have other images of the same names.
func (in Input) sharesImages(ctx context.Context, run data.Settings) bool {
	isNeighbor := func(path string) bool {
		return sameFiles([]string{filepath.Dir(path)}, []string{filepath.Dir(in.Args[0])})
	}
	return slices.ContainsFunc(run.TrainingPaths(), isNeighbor) && len(in.Rows.ImagePaths(ctx)) == 0
}

// reading returns the run's way to read the files, and warns where that is not the way of training.
func (in Input) reading(ctx context.Context, run config.Config) data.Reading {
	paths, format := in.Rows.Path, in.Rows.Format
	r := run.Data.ReadingOf(ctx, paths, format, in.ForLoss)
	if t := run.Train.Task; !in.ForLoss && t.Prompt+t.Answer != "" {
		// The task's templates also serve other files that have their columns, unless those are the data's.
		s := data.TaskRows{Path: paths, Prompt: t.Prompt, Answer: t.Answer}.Settings(ctx, run.Data)
		isData := sameFiles(run.Data.Path, in.Args) && !sameFiles(t.Path, in.Args) && r.Columns != nil
		if asTask := s.ReadingOf(ctx, paths, format, in.Task != nil); !isData && !asTask.Detected && asTask.Columns != nil {
			asTask.Source = r.Source
			return asTask
		}
	}
	hasTemplates := slices.ContainsFunc(usage.Of(run.Data).Settings, func(key string) bool {
		return strings.HasPrefix(key, "data.template.")
	})
	// A prompt is also read without the columns of the answer's template, which may have been that of whole chats.
	lacksColumn := func(path string) bool {
		column, _, _ := strings.Cut(path, ".")
		return !slices.Contains(r.Columns, column)
	}
	if t := &r.Settings.Template; r.Columns != nil && t.Prompt == "" && !in.Trained.Instruction.IsZero() &&
		slices.ContainsFunc(columns.PathsIn(t.Completion), lacksColumn) {
		r.Detected, *t = true, rowdecode.Template{Chat: t.Chat}
	}
	if r.Detected && hasTemplates && in.Trained.Instruction.IsZero() && in.inherits(usage.Field{Key: trained.PromptKey, Layout: true}) {
		in.Log("warning: the run's data.template does not apply to these rows, so they are read without it; to format them as in training, give it with --set")
	}
	for i := 1; i < len(in.Args) && i < len(paths) && len(run.Data.Sources) > 1; i++ {
		source := func(i int) int { return run.Data.ReadingOf(ctx, paths[i:i+1], format, in.ForLoss).Source }
		if source(i) != source(0) {
			in.Log("warning: %q and %q match different data.sources, but are read with the same settings; run the command once for each", paths[0], paths[i])
			break
		}
	}
	return r
}

// inherit gives a flag that was left out the run's value.
func inherit[T comparable](followed *[]string, key string, flag *T, run T) {
	if value := cmp.Or(*flag, run); value != *flag {
		*flag, *followed = value, append(*followed, fmt.Sprintf("%s=%#v", key, value))
	}
}

// areAmong reports whether every argument is one of a run's paths, or matches one as a glob.
func (in Input) areAmong(paths []string) bool {
	return !slices.ContainsFunc(in.Args, func(arg string) bool {
		return !slices.ContainsFunc(paths, func(path string) bool {
			matches, _ := filepath.Match(path, arg) // a malformed pattern is a plain name
			return matches || sameFiles([]string{path}, []string{arg})
		})
	})
}

// sameFiles compares a run's paths with arguments. The run may have started in another directory, so
// a path that does not exist here is compared with the end of the argument's.
func sameFiles(configured, args []string) bool {
	return slices.EqualFunc(configured, args, func(path, arg string) bool {
		if info, err := os.Stat(path); err == nil {
			other, err := os.Stat(arg)
			return err == nil && os.SameFile(info, other)
		}
		absolute, _ := filepath.Abs(arg)
		return path == arg || strings.HasSuffix(absolute, string(filepath.Separator)+filepath.Clean(path))
	})
}
