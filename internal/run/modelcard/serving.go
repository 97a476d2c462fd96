package modelcard

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/run/serving"
	"github.com/gofsdp/gofsdp/record"
)

// servingSection returns the flags that servers need, and says which parts of the prompt the card leaves out.
// It returns "" for a model that was trained on plain text.
func servingSection(settings map[string]string, r *record.Run) string {
	d := r.Data
	if d.Serving == (record.Serving{}) && d.EnableThinking == "" && settings["data.system"] == "" && !hasPromptFormat(settings) {
		return ""
	}
	out := "\n## Serving\n\nScores of generated replies are from greedy decoding without a repetition penalty. Servers sample by default, which can lower them."
	if d.Serving.System != "" || settings["data.system"] != "" {
		out += " Requests need the system prompt of training."
	}
	if hasPromptFormat(settings) {
		out += " The prompts had a fixed format, which requests must follow."
	}
	if d.Serving.ToolFormat != "" {
		out += " The model was trained to call tools."
	}
	out += " Prompts are not shown here; `serving.md` in the run directory has an example request.\n\n"
	if flags := serving.VLLMFlags(d); flags != nil {
		out += "- vLLM: " + code(strings.Join(flags, " ")) + "\n"
	}
	rank, _ := strconv.Atoi(settings["train.lora.rank"])
	if rank > 0 && serving.MaxLoRARank(rank) > 0 && settings["train.vision.train"] != "true" {
		out += fmt.Sprintf("- vLLM with the unmerged adapter: `--enable-lora --max-lora-rank %d`, and `--chat-template` with its `chat_template.jinja`, if it has one\n",
			serving.MaxLoRARank(rank))
	}
	return out + "- llama-server: " + code(strings.Join(serving.LlamaFlags(d), " ")) + "\n"
}

// hasPromptFormat reports whether the data or any of its sources has a template for prompts.
func hasPromptFormat(settings map[string]string) bool {
	for key, value := range settings {
		if strings.HasSuffix(key, ".template.prompt") && value != "" {
			return true
		}
	}
	return false
}
