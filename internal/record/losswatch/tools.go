package losswatch

import (
	"fmt"

	"github.com/gofsdp/gofsdp/internal/record"
)

// Thresholds of the tool warnings. README.md quotes them.
const (
	maxFailedCalls    = 0.9
	minJudgedCalls    = 8 // fewer may all fail by chance
	maxDroppedResults = 0.25
)

// ToolWatch detects episodes that get no use out of their tools. Its windows are those of RewardWatch.
type ToolWatch struct {
	Groups    int // per step
	GroupSize int
	MaxLength int // of an episode

	seen, groups                                 int     // before and in the window
	calls, failures, malformed, limited, dropped float64 // counts in the window
}

// Step adds a step's metrics. At the end of a window, it returns the warnings that apply to it.
func (w *ToolWatch) Step(step, steps int, m record.Metrics) (found []record.RewardWarning) {
	perEpisode, hasTools := m["tools/call_frequency"]
	if !hasTools {
		return nil
	}
	n := float64(w.Groups * w.GroupSize)
	w.calls += n * perEpisode
	w.failures += n * perEpisode * m["tools/failure_frequency"]
	w.malformed += n * m["tools/malformed_frequency"]
	w.limited += n * m["tools/iteration_limit_frequency"]
	w.dropped += n * m["tools/result_limit_frequency"]
	if w.groups += w.Groups; w.groups < windowGroups(w.seen, steps*w.Groups) {
		return nil
	}
	warn := func(kind, format string, args ...any) {
		found = append(found, record.RewardWarning{Kind: kind, Step: step, Message: fmt.Sprintf(format, args...)})
	}
	episodes := float64(w.groups * w.GroupSize)
	if w.calls+w.limited+w.dropped == 0 {
		malformed := ""
		if w.malformed > 0 {
			malformed = fmt.Sprintf(" (%.0f ended with a malformed call)", w.malformed)
		}
		warn("no_calls", "none of the last %.0f episodes called a tool%s, so no reward can teach the model to use one:\n"+
			"  - first fine-tune it on a few chats with tool calls, as a warm start\n  - or ask for the tools in the prompt", episodes, malformed)
	}
	if w.calls >= minJudgedCalls && w.failures >= maxFailedCalls*w.calls {
		warn("tool_errors", "%.0f of the last %.0f tool calls failed, and completions.jsonl has their errors:\n"+
			"  - fix the tool\n  - describe its arguments better in its docstring\n  - or raise train.grpo.tool_timeout", w.failures, w.calls)
	}
	if w.dropped >= maxDroppedResults*episodes {
		warn("dropped_results", "%.0f of the last %.0f episodes ended because their tool results did not fit, so the model never saw those:\n"+
			"  - return shorter results\n  - or raise train.grpo.max_completion_length above %d", w.dropped, episodes, w.MaxLength)
	}
	*w = ToolWatch{Groups: w.Groups, GroupSize: w.GroupSize, MaxLength: w.MaxLength, seen: w.seen + w.groups}
	return found
}
