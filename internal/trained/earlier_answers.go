package trained

import (
	"cmp"
	"context"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
)

// readingByAnswers tells tasks with the same columns apart. It finds the latest stage of m that has trained answers of the rows
// which the last supervised one has not. That one may be run, which starts from m.
func (m Model) readingByAnswers(ctx context.Context, rows data.Settings, run config.Config) earlierReading {
	const few, some, most = 0.02, 0.1, 0.5
	var none data.AnswerCounts
	count := func(stage data.Settings) (own, trained data.AnswerCounts) {
		return stage.ReadingOf(ctx, rows.Path, rows.Format, false).Settings.CountAnswers(ctx), stage.CountAnswers(ctx)
	}
	stages := 0
	for ; stages < maxStages && m.Run != nil && !run.Train.Supervised(); stages++ { // DPO and GRPO go on with the task of m
		if own, trained := count(run.Data); own.ShareIn(trained, none) > most {
			return earlierReading{}
		}
		run, m = *m.Run, m.previousStage(ctx)
	}
	if m.Run == nil {
		return earlierReading{}
	}
	own, last := count(run.Data)
	inLast := own.ShareIn(last, none)
	if own.Rows == 0 || last.Rows == 0 || inLast > 1-some || inLast > 0 && !last.AreLabels() {
		return earlierReading{}
	}
	for ; stages < maxStages && m.Run != nil; m, stages = m.previousStage(ctx), stages+1 {
		if !m.Run.Train.Supervised() {
			continue
		}
		own, earlier := count(m.Run.Data)
		onlyEarlier := own.ShareIn(earlier, last)
		if inLast <= few && onlyEarlier >= most {
			return earlierReading{stage: m, template: withoutInstruction(m.Run.Data.Template), otherTask: true, byAnswers: true}
		} else if onlyEarlier >= some && last.AreLabels() && (inLast <= few || earlier.AreLabels()) && m.hasOtherWording(run.Data) {
			return earlierReading{stage: m, isMixed: true}
		}
	}
	return earlierReading{}
}

// hasOtherWording reports whether s sets another system prompt or instruction than the run of m did. Rows may have had m's.
func (m Model) hasOtherWording(s data.Settings) bool {
	own, instruction := m.Run.Data, cmp.Or(s.Instruction, InstructionIn(s.Template).String())
	return s.System != own.System && s.System != m.System ||
		instruction != cmp.Or(own.Instruction, InstructionIn(own.Template).String()) && instruction != m.Instruction.String()
}

// promptFlags returns the flags that give rows the system prompt and the instruction of m.
func (m Model) promptFlags() string {
	return text.ShellJoin("--set", SystemKey+"="+m.System, "--set", InstructionKey+"="+m.Instruction.String())
}
