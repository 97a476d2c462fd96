package modelcard

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/export/serving"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/trained"
)

const servingHeading = "\n## Serving\n"

// servingSection returns the flags that servers need, and says which parts of the prompt the card leaves out.
// It returns "" for a model that was trained on plain text.
func servingSection(settings map[string]string, r *record.Run) string {
	d := r.Data
	if d.Serving == (record.Serving{}) && d.EnableThinking == "" && settings["data.system"] == "" && !hasPromptFormat(settings) {
		return ""
	}
	d.Serving = serving.WithScoredAnswers(d.Serving, r.Task)
	out := servingHeading + "\nScores of generated replies are from greedy decoding without a repetition penalty. " +
		"Servers sample by default, which can lower them."
	if d.Serving.System != "" || settings["data.system"] != "" {
		out += " Requests need the system prompt of training."
	}
	if hasPromptFormat(settings) || d.Serving.Instruction != "" {
		out += " The prompts had a fixed format, which requests must follow."
	}
	if d.Serving.ToolFormat != "" {
		out += " The model was trained to call tools."
	}
	out += " Only an export with `--with-prompts` includes the prompts. `serving.md` in the run directory has an example request.\n"
	return out + serverFlags(d, settings["data.tokenizer"] == "train")
}

// serverFlags returns the list that ends servingSection, after a blank line. ownTokenizer means that the run trained one.
func serverFlags(d record.Data, ownTokenizer bool) string {
	out := "\n"
	if flags := serving.VLLMFlags(d); flags != nil {
		out += "- vLLM: " + code(strings.Join(flags, " ")) + "\n"
	}
	if variables := serving.VLLMVariables(d); variables != "" {
		out += "- vLLM's environment: " + code(strings.TrimSpace(variables)) + "\n"
	}
	if d.Serving.SpecialTokens {
		out += "- The answers have special tokens. Send vLLM `\"skip_special_tokens\": false`. Ollama drops them.\n"
	}
	if obstacle := serving.LlamaObstacle(d, ownTokenizer); obstacle != "" {
		return out + "- No llama-server: " + obstacle + ".\n"
	}
	return out + "- llama-server: " + code(strings.Join(serving.LlamaFlags(d), " ")) + "\n"
}

const roundingParagraph = "\n\nThe weights are in float32. vLLM and llama.cpp's converter round them to nearest, which undoes most small updates. " +
	"To serve it in 16 bits, convert it first: `gofsdp checkpoint export MODEL rounded --precision bf16`."

// ConvertedFiles returns the card and the license files for a copy of the model in dir. rounded means that the copy is in bf16.
// prompts may be nil.
func ConvertedFiles(dir string, rounded bool, prompts *trained.Prompts) (map[string][]byte, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	files := map[string][]byte{}
	for _, e := range entries {
		if e.IsDir() || !hfcache.IsNotice(e.Name()) {
			continue
		}
		if files[e.Name()], err = os.ReadFile(filepath.Join(dir, e.Name())); err != nil {
			return nil, err
		}
	}
	if card, ok := files[hfcache.CardFile]; ok {
		if rounded {
			card = bytes.Replace(card, []byte(roundingParagraph), nil, 1)
		}
		files[hfcache.CardFile] = []byte(withPrompts(string(card), prompts))
	}
	return files, nil
}

// earlierAdapterFlags matches a line that cards up to v0.11 have even if vLLM cannot apply the adapter.
var earlierAdapterFlags = lazyregexp.New(`(?m)^- vLLM with the unmerged adapter: .*\n`)

// adapterServing returns a paragraph on whether vLLM applies the adapter, or "" if that is not known.
func (c card) adapterServing() string {
	a := c.adapter
	a.Vision = a.Vision || c.layout.TrainedVision
	a.QuantizedBase = c.quantizedBase
	const merge = "`gofsdp checkpoint export ADAPTER merged --precision bf16`"
	switch obstacle := a.VLLMObstacle(); {
	case a.Experts:
		return "\n\nIt adapts routed experts. PEFT loads that, but llama.cpp and SGLang do not, and vLLM may need flags. " +
			"To serve it, merge it first: " + merge + "."
	case obstacle != "":
		return "\n\nTo serve it, merge it first, because " + obstacle + ": " + merge + "."
	case c.Videos.FrameTokens > 0:
		return "\n\nTo serve it, merge it first, because the base's processor would resize the frames of videos: " + merge + "."
	case a.Rank == 0:
		return ""
	}
	return fmt.Sprintf("\n\nvLLM serves it unmerged with `--enable-lora --max-lora-rank %d`, "+
		"and `--chat-template` with its `chat_template.jinja`, if it has one.", serving.MaxLoRARank(a.Rank))
}

// hasPromptFormat reports whether the data or any of its sources has a template for prompts.
func hasPromptFormat(settings map[string]string) bool {
	for key, value := range settings {
		hasInstruction := strings.HasSuffix(key, ".template.completion") && !trained.InstructionIn(rowdecode.Template{Completion: value}).IsZero()
		if hasInstruction || (key == "data.instruction" || strings.HasSuffix(key, ".template.prompt")) && value != "" {
			return true
		}
	}
	return false
}
