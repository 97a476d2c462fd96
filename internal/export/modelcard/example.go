package modelcard

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/usage"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

const (
	usageHeading = "\n## Usage\n"

	// These lines of the example stand for text that a card shows only on request.
	systemPlaceholder = `system = "SYSTEM PROMPT"  # that of training, which this export leaves out`
	promptPlaceholder = `prompt = text  # add the instruction of training, which this export leaves out`
)

// markerToken matches a token that cannot be private text.
var markerToken = lazyregexp.New(`^[<\[][\pL\pN_|｜▁/]{1,40}[>\]]$`)

// example returns a section with a Python program that prints the model's greedy reply. It is empty for a
// model without a record of its rows, one that was trained on images, and an adapter that PEFT cannot load as it was trained.
func (b Base) example(kind Kind, t Training) string {
	u := b.Usage
	if u == nil || kind == Checkpoint || b.ImageTokens > 0 || kind == Adapter && (!b.pretrained || b.QuantizedBase) {
		return ""
	}
	lines := append(b.loadingLines(kind), "", `text = "INPUT"`)
	prompt := "text"
	if u.HasInstruction || u.Prompts != nil && u.Prompts.Instruction != "" {
		lines, prompt = append(lines, promptPlaceholder), "prompt"
	}
	if u.Chat || !u.Plain && strings.Contains(t.sections, servingHeading) { // only plain text lacks that section
		lines = append(lines, b.chatLines(prompt)...)
	} else {
		lines = append(lines, fmt.Sprintf(`inputs = tokenizer(%s, return_tensors="pt")`, prompt))
	}
	options := "max_new_tokens=256, do_sample=False, repetition_penalty=1.0"
	if len(u.StopTokens) > 0 && !slices.ContainsFunc(u.StopTokens, func(token string) bool { return !markerToken.MatchString(token) }) {
		lines = append(lines, "stops = tokenizer.convert_tokens_to_ids("+pythonValue(u.StopTokens)+")")
		options += ", eos_token_id=stops"
	}
	lines = append(lines, "output = model.generate(**inputs, "+options+")",
		`print(tokenizer.decode(output[0, inputs["input_ids"].shape[1]:], skip_special_tokens=True))`)
	return usageHeading + "\nThis prints the greedy reply to `INPUT`. `MODEL` is this directory, or its name on the Hub.\n\n```python\n" +
		withPrompts(strings.Join(lines, "\n"), u.Prompts) + "\n```\n"
}

// withPrompts replaces the placeholders of the example in text, unless p is nil.
func withPrompts(text string, p *usage.Prompts) string {
	if p == nil {
		return text
	}
	i, prompt := rowdecode.ParseInstruction(p.Instruction), "text"
	if i.Before != "" {
		prompt = pythonValue(i.Before) + " + " + prompt
	}
	if i.After != "" {
		prompt += " + " + pythonValue(i.After)
	}
	return strings.NewReplacer(systemPlaceholder, "system = "+pythonValue(p.System), promptPlaceholder, "prompt = "+prompt).Replace(text)
}

func (b Base) loadingLines(kind Kind) []string {
	class := "AutoModelForCausalLM"
	if kind == Adapter && b.Layout.Multimodal {
		class = "AutoModelForImageTextToText"
	}
	lines := []string{"from transformers import " + class + ", AutoTokenizer", "", `path = "MODEL"`, "tokenizer = AutoTokenizer.from_pretrained(path)"}
	if kind != Adapter {
		return append(lines, "model = "+class+`.from_pretrained(path, dtype="float32")`)
	}
	lines = append(slices.Insert(lines, 0, "from peft import PeftConfig, PeftModel"), "config = PeftConfig.from_pretrained(path)",
		"base = "+class+`.from_pretrained(config.base_model_name_or_path, revision=config.revision, dtype="float32")`)
	if b.ResizedVocab > 0 {
		lines = append(lines, fmt.Sprintf("base.resize_token_embeddings(%d)", b.ResizedVocab))
	}
	return append(lines, "model = PeftModel.from_pretrained(base, path)")
}

// chatLines set the inputs of the model to a chat whose user message is in the variable prompt.
func (b Base) chatLines(prompt string) (lines []string) {
	messages := `{"role": "user", "content": ` + prompt + "}"
	if b.Usage.HasSystem {
		lines, messages = append(lines, systemPlaceholder), `{"role": "system", "content": system}, `+messages
	}
	thinking := map[chat.Thinking]string{chat.ThinkingOn: ", enable_thinking=True", chat.ThinkingOff: ", enable_thinking=False"}
	return append(lines, "messages = ["+messages+"]", `inputs = tokenizer.apply_chat_template(messages, add_generation_prompt=True, `+
		`return_dict=True, return_tensors="pt"`+thinking[b.Usage.Thinking]+")")
}

// pythonValue returns a Python literal, on one line, of a string or a list of strings.
func pythonValue(v any) string {
	var literal strings.Builder
	e := json.NewEncoder(&literal)
	e.SetEscapeHTML(false)
	_ = e.Encode(v) // strings always encode
	return strings.TrimSpace(literal.String())
}
