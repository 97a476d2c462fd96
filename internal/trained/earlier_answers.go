package trained

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
)

// stageWithLabels returns the latest stage of m that has other prompts than the last supervised one, and has trained labels of the rows
// which that has not. The last one may be run, which starts from m. The result's Run is nil if there is none.
// Labels are too weak a sign to choose a stage by, so callers ask the user.
func (m Model) stageWithLabels(ctx context.Context, rows data.Settings, run config.Config) Model {
	const some = 0.1
	later, stages := run.Data, 0
	for ; stages < maxStages && m.Run != nil && !run.Train.Supervised(); stages++ { // DPO and GRPO go on with the task of m
		run, m = *m.Run, m.previousStage(ctx)
	}
	var own, last data.AnswerCounts
	for ; stages < maxStages && m.Run != nil; m, stages = m.previousStage(ctx), stages+1 {
		if !m.Run.Train.Supervised() || !m.hasOtherWording(later) {
			continue
		}
		if last.Rows == 0 {
			own, last = run.Data.ReadingOf(ctx, rows.Path, rows.Format, false).Settings.CountAnswers(ctx), run.Data.CountAnswers(ctx)
		}
		if !last.AreLabels() {
			break
		} else if own.ShareIn(m.Run.Data.CountAnswers(ctx), last) >= some {
			return m
		}
	}
	return Model{}
}

// hasOtherWording reports whether s sets another system prompt or instruction than the run of m did. Rows may have had m's.
func (m Model) hasOtherWording(s data.Settings) bool {
	own, instruction := m.Run.Data, cmp.Or(s.Instruction, InstructionIn(s.Template).String())
	return s.System != own.System && s.System != m.System ||
		instruction != cmp.Or(own.Instruction, InstructionIn(own.Template).String()) && instruction != m.Instruction.String()
}

// checkLabels rejects rows that seem to be of an earlier stage's task, unless flags give their prompts.
func (in Input) checkLabels(ctx context.Context, run config.Config) error {
	if slices.ContainsFunc([]string{SystemKey, InstructionKey, PromptKey}, in.IsExplicit) {
		return nil
	}
	stage := in.Trained.previousStage(ctx).stageWithLabels(ctx, *in.Rows, run)
	if stage.Run == nil {
		return nil
	}
	return fmt.Errorf("%s: some answers were trained only by the stage in %s, whose prompts differ from the last one's; "+
		"give one task's rows at a time, with its prompts%s", strings.Join(in.Args, ", "), stage.ConfigFile,
		text.Remedies("for the earlier task, pass "+stage.promptFlags(), "for the last one, pass "+in.Trained.promptFlags()))
}

// promptFlags returns the flags that give rows the system prompt and the instruction of m.
func (m Model) promptFlags() string {
	return text.ShellJoin("--set", SystemKey+"="+m.System, "--set", InstructionKey+"="+m.Instruction.String())
}
