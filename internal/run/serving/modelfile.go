package serving

import (
	"fmt"
	"strconv"
	"strings"
)

const (
	jinjaOllama    = "0.30.0" // the first version that uses a GGUF file's own template
	ollamaContext  = 4096     // its smallest default, beyond which it truncates prompts
	chatMLStart    = "<|im_start|>"
	chatMLEnd      = "<|im_end|>"
	probeLaterUser = "PROBE-LATER"
)

// ollamaObstacle returns why Ollama cannot give the model its trained prompt, or "".
func (m Model) ollamaObstacle() string {
	const instead = "; use vLLM or llama-server"
	switch {
	case m.TrainedTokenizer:
		return unknownTokenizer
	case m.Data.Serving.ToolFormat != "":
		return "a Modelfile's template cannot print tool schemas as they were trained" + instead
	case m.ImageTokens > 0:
		return "Ollama has no setting for the image size of training" + instead
	case m.Data.EnableThinking == "mixed":
		return "the model was trained with and without reasoning, and Ollama ignores chat_template_kwargs" + instead
	case m.Data.EnableThinking == "false" && m.ollamaTemplate() == "":
		return "Ollama would turn on thinking in this chat template" + instead
	}
	return ""
}

func (m Model) modelfile() string {
	if obstacle := m.ollamaObstacle(); obstacle != "" {
		return "# Ollama cannot serve this run: " + obstacle + ".\n"
	}
	lines := []string{"# " + GuideFile + " says how to create tuned.gguf.", "FROM ./tuned.gguf"}
	if template := m.ollamaTemplate(); template == "" {
		lines = append(lines, "REQUIRES "+jinjaOllama)
	} else {
		lines = append(lines, `TEMPLATE """`+template+`"""`, "# Without a PARSER, Ollama may prefer the GGUF file's template.", "PARSER passthrough")
		if m.Template != nil {
			lines = append(lines, "PARAMETER stop "+chatMLEnd)
		}
	}
	lines = append(lines, "PARAMETER repeat_penalty 1")
	if IsGreedy(m.Data.Serving) {
		lines = append(lines, "# The OpenAI endpoint ignores PARAMETER temperature, so top_k makes decoding greedy.", "PARAMETER top_k 1")
	}
	if m.SequenceLength > ollamaContext {
		lines = append(lines, fmt.Sprint("PARAMETER num_ctx ", m.SequenceLength))
	}
	return strings.Join(lines, "\n") + "\n"
}

// ollamaTemplate translates a ChatML template into Go's syntax, from the text that it prints between messages. It
// returns "" for other templates. The trained system prompt is its default, because SYSTEM has no way to escape quotes.
func (m Model) ollamaTemplate() string {
	t := m.Template
	if t == nil {
		return "{{ .Prompt }}"
	}
	beforeSystem, rest, _ := strings.Cut(prompt(t, "", probeSystem, probeUser, probeReply, probeLaterUser), probeSystem)
	afterSystem, rest, _ := strings.Cut(rest, probeUser)
	beforeReply, rest, _ := strings.Cut(rest, probeReply)
	afterReply, end, complete := strings.Cut(rest, probeLaterUser)
	defaultStart, sameEnd := strings.CutSuffix(prompt(t, "", m.Data.Serving.System, probeUser), probeUser+end)
	if !complete || !sameEnd || !strings.HasPrefix(beforeSystem, chatMLStart) || !strings.HasPrefix(afterReply, chatMLEnd) ||
		strings.Contains(t.Source(), "strftime_now") {
		return ""
	}
	return fmt.Sprintf(`{{ if .System }}%s{{ .System }}%s
{{- else }}%s{{ end }}
{{- range .Messages }}
{{- if eq .Role "user" }}{{ .Content }}
{{- else if eq .Role "assistant" }}%s{{ .Content }}%s{{ end }}
{{- end }}%s`, literal(beforeSystem), literal(afterSystem), literal(defaultStart), literal(beforeReply), literal(afterReply), literal(end))
}

// literal returns a template action that prints s. It has no line break and no three quotes in a row.
func literal(s string) string { return "{{ " + strconv.Quote(s) + " }}" }
