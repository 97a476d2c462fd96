package modelcard

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/export/serving"
	"github.com/gofsdp/gofsdp/internal/trained"
)

const (
	usageHeading = "\n## Usage\n"

	// These lines of the example stand for text that a card shows only on request.
	systemPlaceholder = `system = "SYSTEM PROMPT"  # that of training, which this export leaves out`
	promptPlaceholder = `prompt = text  # add the instruction of training, which this export leaves out`
	variablesComment  = `  # those of training, whose text this export leaves out`
)

var (
	// markerToken matches a token that cannot be private text.
	markerToken = lazyregexp.New(`^[<\[][\pL\pN_|｜▁/]{1,40}[>\]]$`)
	// variablesPlaceholder matches the line of trained.Record.Variables if those have text.
	variablesPlaceholder = lazyregexp.New(`(?m)^variables = .*` + variablesComment + `$`)
)

// example returns a section with a Python program that prints the model's greedy reply. It is empty if the kind of the rows
// is not known, for videos, of which transformers chooses other frames, and for an adapter whose base has no files.
func (c card) example() string {
	hasPrompts := strings.Contains(c.training.sections, servingHeading) // only plain text lacks that section
	plainText := c.training.plainText || c.WholeRows && !hasPrompts     // whole rows count as examples
	if !c.recorded && !plainText || c.kind == checkpoint || c.Videos.FrameTokens > 0 || c.kind == Adapter && !c.pretrained {
		return ""
	} else if c.kind == Adapter && c.quantizedBase && c.hasExperts {
		return usageHeading + "\nIt was trained on routed experts in NF4, which transformers does not quantize. " +
			"Merge it with `gofsdp checkpoint export ADAPTER merged`, and use the example in that model's card.\n"
	}
	intro := "This prints the greedy reply to `INPUT`."
	if c.ImageTokens > 0 {
		intro = "This prints the greedy reply to the image file `IMAGE` and the text `INPUT`. If the rows had the text first, swap the two."
	} else if plainText {
		intro = "This prints the greedy continuation of `INPUT`."
	}
	lines := append(c.loadingLines(), "", `text = "INPUT"`)
	if c.ImageTokens > 0 {
		lines = slices.Insert(lines, 0, "from PIL import Image, ImageOps")
	}
	prompt := "text"
	if c.HasInstruction || c.Prompts != nil && c.Prompts.Instruction != "" {
		lines, prompt = append(lines, promptPlaceholder), "prompt"
	}
	if c.ImageTokens > 0 || c.Chat || !c.Plain && hasPrompts {
		lines = append(lines, c.chatLines(prompt)...)
	} else {
		if c.AlpacaHeadings {
			headings := rowdecode.AlpacaHeadings
			prompt = pythonValue(headings[chat.User]) + " + " + prompt + " + " + pythonValue("\n\n"+headings[chat.Assistant])
		}
		lines = append(lines, fmt.Sprintf(`inputs = tokenizer(%s, return_tensors="pt")`, prompt))
	}
	if c.kind == Adapter && c.quantizedBase { // bitsandbytes uses a GPU if there is one
		lines = append(lines, "inputs = inputs.to(model.device)")
	}
	options := fmt.Sprintf("max_new_tokens=%d, do_sample=False, repetition_penalty=1.0", c.ReplyLimit())
	stops := "[tokenizer.eos_token_id]"
	if len(c.StopTokens) > 0 && !slices.ContainsFunc(c.StopTokens, func(token string) bool { return !markerToken.MatchString(token) }) {
		lines = append(lines, "stops = tokenizer.convert_tokens_to_ids("+pythonValue(c.StopTokens)+")")
		options, stops = options+", eos_token_id=stops", "stops"
	}
	lines = append(lines, "output = model.generate(**inputs, "+options+")")
	const reply = `output[0, inputs["input_ids"].shape[1]:]`
	if c.HiddenTokens {
		lines = append(lines, "reply = [token for token in "+reply+".tolist() if token not in "+stops+"]",
			"print(tokenizer.decode(reply))  # its special tokens are part of the answer")
	} else {
		lines = append(lines, "print(tokenizer.decode("+reply+", skip_special_tokens=True))")
	}
	return usageHeading + "\n" + intro + " `MODEL` is this directory, or its name on the Hub.\n\n```python\n" +
		withPrompts(strings.Join(lines, "\n"), c.Prompts) + "\n```\n"
}

// withPrompts replaces the placeholders of the example in text, unless p is nil.
func withPrompts(text string, p *trained.Prompts) string {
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
	if line := variablesPlaceholder.FindString(text); line != "" && json.Valid([]byte(p.Variables)) {
		text = strings.Replace(text, line, variablesLine(p.Variables), 1)
	}
	return strings.NewReplacer(systemPlaceholder, "system = "+pythonValue(p.System), promptPlaceholder, "prompt = "+prompt).Replace(text)
}

func variablesLine(object string) string {
	return "variables = " + serving.PythonLiteral(object)
}

func (c card) loadingLines() []string {
	class, preprocessor := "AutoModelForCausalLM", "AutoTokenizer"
	opening := []string{"", `path = "MODEL"`, "tokenizer = AutoTokenizer.from_pretrained(path)"}
	if c.ImageTokens > 0 || c.kind == Adapter && c.layout.Multimodal {
		class = "AutoModelForImageTextToText"
	}
	if c.ImageTokens > 0 {
		preprocessor = "AutoProcessor"
		opening = append(opening[:2], "processor = AutoProcessor.from_pretrained(path)", "tokenizer = processor.tokenizer")
	}
	imports := "from transformers import " + class + ", " + preprocessor
	if c.kind != Adapter {
		return slices.Concat([]string{imports}, opening, []string{"model = " + class + `.from_pretrained(path, dtype="float32")`})
	}
	options := `revision=config.revision, dtype="float32"`
	if c.quantizedBase {
		imports += ", BitsAndBytesConfig"
		options += ", quantization_config=nf4"
		opening = append(opening, `unquantized = ["lm_head", "model.visual", "in_proj_a", "in_proj_b"]`,
			`nf4 = BitsAndBytesConfig(load_in_4bit=True, bnb_4bit_quant_type="nf4", llm_int8_skip_modules=unquantized)`)
	}
	lines := slices.Concat([]string{"from peft import PeftConfig, PeftModel", imports}, opening, []string{
		"config = PeftConfig.from_pretrained(path)", "base = " + class + ".from_pretrained(config.base_model_name_or_path, " + options + ")",
	})
	if c.resizedVocab > 0 {
		lines = append(lines, fmt.Sprintf("base.resize_token_embeddings(%d)", c.resizedVocab))
	}
	return append(lines, "model = PeftModel.from_pretrained(base, path)")
}

// chatLines set the inputs of the model to a chat whose user message is in the variable prompt.
func (c card) chatLines(prompt string) (lines []string) {
	preprocessor, options := "tokenizer", `add_generation_prompt=True, return_dict=True, return_tensors="pt"`
	if c.ImageTokens > 0 {
		lines = append(lines, `image = ImageOps.exif_transpose(Image.open("IMAGE")).convert("RGBA")`,
			`image = Image.alpha_composite(Image.new("RGBA", image.size, "white"), image).convert("RGB")  # as in training`,
			`content = [{"type": "image", "image": image}, {"type": "text", "text": `+prompt+"}]")
		preprocessor, options, prompt = "processor", "tokenize=True, "+options, "content"
	}
	messages := `{"role": "user", "content": ` + prompt + "}"
	if c.HasSystem {
		lines, messages = append(lines, systemPlaceholder), `{"role": "system", "content": system}, `+messages
	}
	options += map[chat.Thinking]string{chat.ThinkingOn: ", enable_thinking=True", chat.ThinkingOff: ", enable_thinking=False"}[c.Thinking]
	if variables := trained.PublicVariables(c.Variables); variables != "" { // the record may have been edited
		line := variablesLine(variables)
		if strings.Contains(variables, strconv.Quote(trained.HiddenText)) {
			line += variablesComment
		}
		lines, options = append(lines, line), options+", **variables"
	}
	return append(lines, "messages = ["+messages+"]", "inputs = "+preprocessor+".apply_chat_template(messages, "+options+")")
}

// pythonValue returns a Python literal, on one line, of a string or a list of strings.
func pythonValue(v any) string {
	var literal strings.Builder
	e := json.NewEncoder(&literal)
	e.SetEscapeHTML(false)
	_ = e.Encode(v) // strings always encode
	return strings.TrimSpace(literal.String())
}
