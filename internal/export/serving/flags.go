package serving

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/record"
)

var (
	vllmToolParsers = map[string]string{jsonCalls: "hermes", xmlCalls: "qwen3_coder", llamaCalls: "llama3_json"}
	vllmRanks       = []int{8, 16, 32, 64, 128, 256, 320, 512} // of --max-lora-rank
	fieldName       = lazyregexp.New(`^[\w-]+$`)
	tokenName       = lazyregexp.New(`^[<\[][\w|｜▁/.-]{1,40}[>\]]$`) // safe in a shell's quotes and in a model card
)

// VLLMFlags returns the flags for decoding, thinking and tools, quoted for a shell. They contain no text from d.
func VLLMFlags(d record.Data) (flags []string) {
	if IsGreedy(d.Serving) {
		flags = append(flags, `--override-generation-config '{"temperature": 0, "repetition_penalty": 1}'`)
	}
	if d.EnableThinking == "true" || d.EnableThinking == "false" {
		flags = append(flags, `--default-chat-template-kwargs '{"enable_thinking": `+d.EnableThinking+`}'`)
	}
	if separatesReasoning(d) {
		flags = append(flags, "--reasoning-parser qwen3")
	}
	if parser := vllmToolParsers[d.Serving.ToolFormat]; parser != "" {
		flags = append(flags, "--enable-auto-tool-choice --tool-call-parser "+parser)
	}
	return flags
}

// alwaysReasons reports whether the served replies begin with a think block. The template need not have a switch.
func alwaysReasons(d record.Data) bool {
	return d.EnableThinking == "true" || d.EnableThinking == "" && d.Serving.ThinkTags != ""
}

// hasTextTags reports whether the replies have think tags that are no tokens, which vLLM's parser requires.
func hasTextTags(d record.Data) bool { return alwaysReasons(d) && d.Serving.ThinkTags == thinkText }

// LlamaFlags is VLLMFlags for llama-server. They may name the stop tokens.
func LlamaFlags(d record.Data) []string {
	flags := []string{"--jinja"}
	if IsGreedy(d.Serving) {
		flags = append(flags, "--temp 0 --repeat-penalty 1")
	}
	switch d.EnableThinking {
	case "true":
		flags = append(flags, "--reasoning on")
	case "false":
		flags = append(flags, "--reasoning off")
	}
	if keepsReasoning(d) {
		flags = append(flags, "--reasoning-format none")
		if d.Serving.ToolFormat == "" { // otherwise the content would begin with any <think> that ends the prompt
			flags = append(flags, "--skip-chat-parsing")
		}
	}
	if d.Serving.Agent.NewTurnAfterReply {
		flags = append(flags, "--no-prefill-assistant")
	}
	if d.Serving.SpecialTokens {
		flags = append(flags, "--special")
	}
	for _, token := range stopStrings(d.Serving) {
		flags = append(flags, "--reverse-prompt '"+token+"'")
	}
	return flags
}

// LlamaObstacle returns why llama-server cannot give the model's replies, or "".
func LlamaObstacle(d record.Data, trainedTokenizer bool) string {
	switch {
	case trainedTokenizer:
		return unknownTokenizer
	case d.Serving.SpecialTokens && d.Serving.ToolFormat != "":
		return "llama-server drops the answers' special tokens, and with `--special` it fails on requests with tools; use vLLM"
	case d.Serving.ToolObstacle == templateObstacle:
		return "llama-server learns the format of calls from the chat template, and this one prints none; use vLLM"
	case d.Serving.ToolObstacle == typesObstacle:
		return "llama-server rejects tools with a type that JSON Schema lacks, such as `dict`; use vLLM, or train with JSON Schema's types"
	case d.Serving.ToolObstacle == orderObstacle:
		return "llama-server forces a call's required arguments first and in the schema's order, unlike the trained calls; " +
			"use vLLM, or train on calls in that order"
	case d.Serving.ToolObstacle == valuesObstacle:
		return "llama-server's grammar replaces trained arguments, such as `null` for a number or this template's `True`; use vLLM"
	case d.Serving.TextStop:
		return textStopObstacle
	}
	return agentObstacle(d.Serving.Agent)
}

// MaxLoRARank returns vLLM's smallest --max-lora-rank that holds an adapter, or 0 if there is none.
func MaxLoRARank(rank int) int {
	if i, _ := slices.BinarySearch(vllmRanks, rank); i < len(vllmRanks) {
		return vllmRanks[i]
	}
	return 0
}
