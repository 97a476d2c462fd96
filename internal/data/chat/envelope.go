package chat

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

// envelopeKeys lead from the request or response of an API, or from its record in a batch or log, to the messages.
var envelopeKeys = []string{"messages", "contents", "choices", "candidates", "input", "output", "message", "body", "inputBodyJson", "outputBodyJson"}

// openEnvelope returns the messages in a request or response, and the object that holds them. It returns any other value as it is.
func openEnvelope(v gjson.Result) (messages, holder gjson.Result) {
	const maxNesting = 4
	for range maxNesting {
		if v.IsArray() {
			return firstChoice(v), holder
		}
		key, inner := findMember(v, envelopeKeys)
		if key == "" || hasMember(v, "role", "from") || hasOtherContent(v, key) {
			break
		}
		if key == "input" && inner.Type == gjson.String && hasMember(v, "model") {
			return newMessage(User, inner.Raw, ""), v
		}
		if inner = EmbeddedJSON(inner); inner.Type != gjson.JSON {
			break
		}
		holder, v = v, inner
	}
	return listNumberedTurns(v), holder
}

// firstChoice returns the first reply of OpenAI's choices or Gemini's candidates, and any other list as it is.
func firstChoice(list gjson.Result) gjson.Result {
	first := list.Get("0")
	if reply := firstOf(first, "message", "content"); reply.IsObject() && RoleOf(reply) == Assistant && !hasMember(first, roleKeys...) {
		return reply
	}
	return list
}

// hasOtherContent reports whether an object has a reply or sentences beside the member key, so that it is more than an envelope.
func hasOtherContent(object gjson.Result, key string) bool {
	for member, value := range object.ForEach {
		switch name := member.Str; {
		case name == key, IsEmpty(value), isOption(name), IsMetadata(name), name == "instructions", name == "output_text":
		case slices.Contains(envelopeKeys, name), slices.Contains(replyKeys, name), strings.Count(value.Str, " ") > 1:
			return true
		}
	}
	return false
}

func isOption(name string) bool { return slices.Contains(OptionalColumns, strings.ToLower(name)) }

// RequestOptions returns the OptionalColumns of a request, such as its system prompt and tools.
func RequestOptions(request gjson.Result) (options Columns) {
	if _, holder := openEnvelope(request); holder.Exists() {
		request = holder
	}
	for key, value := range request.ForEach {
		switch {
		case IsEmpty(value):
		case isOption(key.Str):
			options = append(options, Column{key.Str, value})
		case key.Str == "instructions" && hasMember(request, "input"): // the Responses API
			options = append(options, Column{System, value})
		}
	}
	return options
}

// HasStoredContext reports whether a request of the Responses API refers to earlier turns or a prompt that only the server has.
func HasStoredContext(request gjson.Result) bool {
	if !request.IsObject() {
		return false
	} else if body := request.Get("body"); body.IsObject() {
		request = body
	}
	return hasMember(request, "previous_response_id", "conversation", "prompt.id") && hasMember(request, "model") && hasMember(request, "input")
}

// IsFailure reports whether a response has an error or a filter's verdict in place of a reply.
func IsFailure(response gjson.Result) bool {
	if body := firstOf(response, "body", "outputBodyJson"); body.IsObject() {
		response = body
	}
	isBlocked := hasMember(response, "candidates", "promptFeedback", "prompt_feedback") && !hasMember(response, "candidates.0.content.parts.0")
	hasNoChoice := hasMember(response, "choices") && !hasMember(response, "choices.0")
	wasNotRun := slices.Contains([]string{"canceled", "expired"}, response.Get("type").Str) // in Anthropic's batches
	return (isBlocked || hasNoChoice || wasNotRun || hasMember(response, "error")) && Messages(response) == nil
}

// cutOffReasons are the finish reasons of incomplete replies, in lower case.
var cutOffReasons = []string{
	"length", "max_output_tokens", "content_filter", // OpenAI
	"max_tokens", "model_context_window_exceeded", "refusal", "pause_turn", // Anthropic
	"safety", "recitation", "blocklist", "prohibited_content", "spii", "model_armor", "malformed_function_call", // Gemini
	"guardrail_intervened", "content_filtered", "malformed_model_output", "malformed_tool_use", // Bedrock
}

// IsCutOff reports whether a response says that a limit or a filter ended its reply.
func IsCutOff(response gjson.Result) bool {
	if !response.IsObject() {
		return false
	}
	if body := firstOf(response, "body", "outputBodyJson", "message"); body.IsObject() && !hasMember(response, "stop_reason", "stopReason") {
		response = body
	}
	reason := firstOf(response, "choices.0.finish_reason", "candidates.0.finishReason", "candidates.0.finish_reason",
		"stop_reason", "stopReason", "incomplete_details.reason")
	return slices.Contains(cutOffReasons, strings.ToLower(reason.Str))
}
