package endpoint

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
)

// The reasons for which requests are refused. They name metrics.
const (
	tooLong        = "context_length"
	tooManyCalls   = "max_calls"
	notSupported   = "unsupported"
	invalidRequest = "invalid"
	unknownKey     = "api_key"
)

// Reasons lists the keys of Report.Refusals.
var Reasons = []string{tooLong, tooManyCalls, notSupported, invalidRequest, unknownKey}

var (
	errEnded        = errors.New("the episode has ended; to measure its prompt, one is first run only up to its first request")
	errTooManyCalls = errors.New("the episode has made all the calls that train.grpo.max_episode_calls allows; end it sooner, or raise that key")
	errUnknownKey   = errors.New("the API key belongs to no running episode; unless this episode has ended, give each episode its own client, with its model.api_key")
	errResponsesAPI = unsupported(`the Responses API is not supported; use chat completions: OpenAIChatCompletionsModel in the Agents SDK, ` +
		`OpenAIChatModel in pydantic-ai, and model_type="chat", cache=False in DSPy`)
)

// unsupported is the error of a valid request that asks for what training cannot give.
type unsupported string

func (e unsupported) Error() string { return string(e) }

// oversizedError is that of a request that is too large to count its tokens.
type oversizedError struct{ size string }

func (e *oversizedError) Error() string { return "the request has " + e.size }

// overflowError begins with OpenAI's words, by which frameworks recognize an overflow and do not retry it.
type overflowError struct {
	limit int
	size  string
	cause error
}

func (e *overflowError) Error() string {
	return fmt.Sprintf("This model's maximum context length is %d tokens. However, your request has %s; "+
		"shorten the history, or raise train.grpo.max_prompt_length and data.sequence_length", e.limit, e.size)
}

func (e *overflowError) Unwrap() error { return e.cause }

// asOverflow returns an overflowError for an error that is about the prompt's size, and any other unchanged.
func asOverflow(err error, limit int) error {
	if long, ok := errors.AsType[*imagefeed.LengthError](err); ok {
		return &overflowError{long.Limit, fmt.Sprint(long.Tokens, " input tokens"), long}
	} else if oversized, ok := errors.AsType[*oversizedError](err); ok {
		return &overflowError{limit, oversized.size, oversized}
	}
	return err
}

func reasonOf(err error) string {
	_, isTooLong := errors.AsType[*overflowError](err)
	_, isUnsupported := errors.AsType[unsupported](err)
	switch {
	case isTooLong:
		return tooLong
	case isUnsupported:
		return notSupported
	case errors.Is(err, errTooManyCalls):
		return tooManyCalls
	case errors.Is(err, errUnknownKey):
		return unknownKey
	}
	return invalidRequest
}

type object = map[string]any

func errorBody(err error) []byte {
	code := "invalid_request"
	switch reasonOf(err) {
	case tooLong:
		code = "context_length_exceeded"
	case tooManyCalls:
		code = "max_episode_calls_exceeded"
	}
	body, _ := json.Marshal(object{"error": object{"message": err.Error(), "type": "invalid_request_error", "code": code}})
	return body
}
