package endpoint

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// This file gives each field of a request its effect, as in vLLM. One that is in none of the lists causes a warning.
var (
	// silentFields cannot change a reply.
	silentFields = strings.Fields("model user metadata store stream_options prompt_cache_key safety_identifier service_tier")
	// samplingFields yield to the job's settings, because training needs the distribution that it computes.
	samplingFields = strings.Fields(`temperature top_p top_k min_p typical_p presence_penalty frequency_penalty repetition_penalty
		repeat_penalty length_penalty logit_bias`)
	// exampleFields are repeated in the example request for a server.
	exampleFields = strings.Fields(`stop max_tokens max_completion_tokens tool_choice parallel_tool_calls include_stop_str_in_output
		skip_special_tokens include_reasoning continue_final_message add_generation_prompt reasoning_effort`)
)

const (
	noConstraints = "output cannot be constrained, because training needs the model's own choice; ask for the format in the prompt, and reward it"
	noForcedCalls = `a call cannot be forced, because training needs the model's own choice; use "auto", and reward the call. ` +
		`In smolagents, pass tool_choice="auto" to the model; in pydantic-ai, profile={"supports_forced_tool_choice": False}`
)

// refusedFields would change the prompt or the reply. They are accepted only with an empty or false value.
var refusedFields = []struct{ names, remedy string }{
	{
		`structured_outputs guided_json guided_regex guided_choice guided_grammar structural_tag grammar json_schema regex ebnf
		allowed_token_ids bad_words`, noConstraints,
	},
	{"functions function_call", "is not supported; send tools and tool_choice instead"},
	{"stop_token_ids", "is not supported; send the text of those tokens in stop"},
	{"ignore_eos min_tokens thinking_token_budget use_beam_search", "is not supported, because training needs the model's own choice; remove it"},
	{"chat_template documents add_special_tokens", "is not supported; use chat_template_kwargs, or set data.chat_template"},
	{"truncate_prompt_tokens", "is not supported; shorten the messages instead"},
	{"mm_processor_kwargs", "is not supported; set data.images.max_tokens"},
	{"echo audio web_search_options", "is not supported; remove it"},
}

func (r *request) setField(name string, v gjson.Result) error {
	if slices.Contains(exampleFields, name) {
		r.Fields = append(r.Fields, chat.Field{Name: name, JSON: strings.Clone(v.Get("@ugly").Raw)})
	}
	switch name {
	case "messages":
		return r.setMessages(v)
	case "tools":
		return r.setTools(v)
	case "stop":
		for _, stop := range v.Array() {
			if stop.Str == "" || len(stop.Str) > maxStopBytes || len(r.stops) == maxStops {
				return fmt.Errorf("expected at most %d strings of 1 to %d bytes", maxStops, maxStopBytes)
			}
			r.stops = append(r.stops, stop.Str)
		}
	case "max_tokens", "max_completion_tokens":
		if v.Num < 1 {
			return errors.New("expected a positive number")
		}
		r.maxTokens = int(min(v.Num, math.MaxInt32))
	case "chat_template_kwargs":
		if !v.IsObject() {
			return errors.New("expected an object")
		}
		for key, value := range v.ForEach {
			r.Variables = append(r.Variables, chat.Field{Name: strings.Clone(key.Str), JSON: strings.Clone(value.Raw)})
		}
	case "seed":
		r.seed = strings.Clone(v.Raw)
	case "stream":
		r.stream = v.Bool()
	case "n":
		if v.Num != 1 {
			return unsupported("only 1 is supported; send a request for each reply, with its own seed")
		}
	case "tool_choice":
		if v.Str != "auto" && v.Str != "none" {
			return unsupported(noForcedCalls)
		}
		r.noCalls = v.Str == "none"
	case "response_format":
		if v.Get("type").Str != "text" {
			return unsupported(noConstraints)
		}
	case "parallel_tool_calls":
		r.oneCall = !v.Bool()
	case "include_stop_str_in_output":
		r.keepsStop = v.Bool()
	case "skip_special_tokens":
		r.keepsSpecial = !v.Bool()
	case "include_reasoning":
		r.noReasoning = !v.Bool()
	case "continue_final_message":
		r.Continue = v.Bool()
	case "add_generation_prompt":
		r.noGenerationPrompt = !v.Bool()
	case "reasoning_effort":
		r.effort = strings.Clone(v.String())
	default:
		return r.setOtherField(name, v)
	}
	return nil
}

func (r *request) setOtherField(name string, v gjson.Result) error {
	for _, refused := range refusedFields {
		if !slices.Contains(strings.Fields(refused.names), name) {
			continue
		} else if slices.Contains([]string{"false", "0", `""`, "[]", "{}"}, v.Get("@ugly").Raw) {
			return nil
		}
		return unsupported(refused.remedy)
	}
	if !slices.Contains(silentFields, name) {
		r.unused = addName(r.unused, name)
	}
	return nil
}

// combineFields applies the fields that depend on others.
func (r *request) combineFields() error {
	last := r.Messages[len(r.Messages)-1]
	switch {
	case r.Continue && (last.Role != chat.Assistant || last.Content == ""):
		return errors.New("continue_final_message: the last message must be the assistant's, and have text")
	case r.noGenerationPrompt && !r.Continue:
		return fmt.Errorf("add_generation_prompt: %w", unsupported("false needs continue_final_message, since only the assistant's text is trained"))
	case r.effort != "":
		r.setDefaultVariable("enable_thinking", strconv.FormatBool(r.effort != "none"))
		r.setDefaultVariable("reasoning_effort", string(gjson.AppendJSONString(nil, r.effort)))
	}
	return nil
}

func (r *request) setDefaultVariable(name, value string) {
	if !slices.ContainsFunc(r.Variables, func(f chat.Field) bool { return f.Name == name }) {
		r.Variables = append(r.Variables, chat.Field{Name: name, JSON: value})
	}
}

// vllmFields names the fields of r that have their effect only in vLLM.
func (r *request) vllmFields() (names []string) {
	if r.keepsStop && r.stops != nil {
		names = append(names, "include_stop_str_in_output")
	}
	if r.keepsSpecial {
		names = append(names, "skip_special_tokens")
	}
	if r.effort != "" {
		names = append(names, "reasoning_effort")
	}
	return names
}

// maxNames and maxNameBytes bound a list of names that came from requests.
const maxNames, maxNameBytes = 16, 40

// addName adds a name to a sorted list, with an underscore for each character that an identifier cannot have.
func addName(names []string, name string) []string {
	name = unsafeInName.ReplaceAllString(name[:min(len(name), maxNameBytes)], "_")
	if i, found := slices.BinarySearch(names, name); !found && len(names) < maxNames {
		return slices.Insert(names, i, name)
	}
	return names
}

var unsafeInName = lazyregexp.New(`^$|[^\w-]`)
