package endpoint

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Report is what a server has seen. The ranks exchange theirs, so that one of them can warn of all.
type Report struct {
	Refusals map[string]int // by reason
	// Warnings has their texts by key. The user gets one for each key.
	Warnings map[string]string
	Unused   []string // the fields without effect
	Agent    record.Agent
}

// maxWarnings bounds Report.Warnings, and the warnings of a run.
const maxWarnings = 64

func (r *Report) warn(key, format string, args ...any) {
	if r.Warnings == nil {
		r.Warnings = map[string]string{}
	}
	if _, isKnown := r.Warnings[key]; !isKnown && len(r.Warnings) < maxWarnings {
		r.Warnings[key] = text.Safef(format, args...)
	}
}

// note changes the server's report.
func (s *Server) note(change func(*Report)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.report)
}

// addRefusal counts a refusal. The first of each reason, and of each unsupported field, causes a warning.
func (r *Report) addRefusal(err error) {
	if errors.Is(err, errEnded) {
		return
	}
	reason := reasonOf(err)
	if r.Refusals == nil {
		r.Refusals = map[string]int{}
	}
	r.Refusals[reason]++
	key := refusalKey + reason
	if reason == notSupported {
		key += err.Error()
	}
	r.warn(key, "a request of an episode was refused, and the metric %s counts those: %.500v", RefusalMetric(reason), err)
}

const refusalKey = "refusal "

// RefusalMetric returns the name of the mean number of an episode's requests that were refused for one of Reasons.
func RefusalMetric(reason string) string { return "episodes/refusals/" + reason }

func (r *Report) addRequest(c *Call) {
	q := c.request
	for _, name := range q.unused {
		r.Unused = addName(r.Unused, name)
	}
	for _, name := range q.droppedOfTools {
		r.warn("tool "+name, "the field %q of the episodes' tools is not in the prompt, but vLLM would print it; remove it from the tools, at the latest for serving", name)
	}
	asksForTags := func(m chat.Message) bool {
		return (m.Role == chat.System || m.Role == chat.User) && strings.Contains(m.Content, "<think>")
	}
	if c.Session.SeparateReasoning && slices.ContainsFunc(q.Messages, asksForTags) {
		r.warn("tags", "an episode's prompt mentions <think>, but with train.grpo.separate_reasoning no reply's content has that block; "+
			"if the function checks it, read reasoning_content, or set that key to false")
	}
	r.Agent = mergeAgents(r.Agent, record.Agent{
		Tools: q.Tools != "", NewTurnAfterReply: q.Messages[len(q.Messages)-1].Role == chat.Assistant && !q.Continue,
		DroppedToolFields: strings.Join(q.droppedOfTools, " "), VLLMFields: strings.Join(q.vllmFields(), " "),
		StopStrings: len(q.stops),
	})
}

func (r *Report) addReply(separated, inContent bool) {
	r.Agent.ReasoningSeparated = r.Agent.ReasoningSeparated || separated
	if inContent {
		r.Agent.ReasoningInContent = true
		r.warn("reasoning", "a reply's content begins with its reasoning, so the episode function may act on a draft; "+
			"set train.grpo.separate_reasoning to true, unless the function removes the reasoning")
	}
}

func mergeAgents(a, b record.Agent) record.Agent {
	union := func(a, b string) string {
		var names []string
		for name := range strings.FieldsSeq(a + " " + b) {
			names = addName(names, name)
		}
		return strings.Join(names, " ")
	}
	return record.Agent{
		Tools:              a.Tools || b.Tools,
		NewTurnAfterReply:  a.NewTurnAfterReply || b.NewTurnAfterReply,
		ReasoningSeparated: a.ReasoningSeparated || b.ReasoningSeparated,
		ReasoningInContent: a.ReasoningInContent || b.ReasoningInContent,
		StopStrings:        max(a.StopStrings, b.StopStrings),
		DroppedToolFields:  union(a.DroppedToolFields, b.DroppedToolFields),
		VLLMFields:         union(a.VLLMFields, b.VLLMFields),
	}
}

// TakeReport returns what has happened since the last call.
func (s *Server) TakeReport() (taken Report) {
	s.note(func(r *Report) { taken, *r = *r, Report{} })
	return taken
}

// AddReports adds those of all ranks to Agent, and returns the warnings that no earlier call has returned.
func (s *Server) AddReports(reports ...Report) (warnings []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isNew := func(key string) bool {
		if s.warned[key] || len(s.warned) == maxWarnings {
			return false
		}
		s.warned[key] = true
		return true
	}
	var sampling, others []string
	for _, r := range reports {
		s.agent = mergeAgents(s.agent, r.Agent)
		for _, key := range slices.Sorted(maps.Keys(r.Warnings)) {
			if isNew(key) {
				warnings = append(warnings, r.Warnings[key])
			}
		}
		for _, name := range r.Unused {
			switch {
			case !isNew("field " + name):
			case slices.Contains(samplingFields, name):
				sampling = append(sampling, fmt.Sprintf("%q", name))
			default:
				others = append(others, fmt.Sprintf("%q", name))
			}
		}
	}
	const noEffect = "these fields of the episodes' requests have no effect, because "
	if sampling != nil {
		warnings = append(warnings, noEffect+"the job's settings decide the sampling: "+strings.Join(sampling, ", "))
	}
	if others != nil {
		warnings = append(warnings, noEffect+"the endpoint does not support them: "+strings.Join(others, ", "))
	}
	return warnings
}

// Agent describes the requests in the reports that were added, and this server's own since then.
func (s *Server) Agent() record.Agent {
	s.mu.Lock()
	defer s.mu.Unlock()
	return mergeAgents(s.agent, s.report.Agent)
}

// forgetRefusals removes them from r, with their warnings.
func (r *Report) forgetRefusals() {
	r.Refusals = nil
	maps.DeleteFunc(r.Warnings, func(key, _ string) bool { return strings.HasPrefix(key, refusalKey) })
}
