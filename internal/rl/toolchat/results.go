package toolchat

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// maxTokenBytes bounds the text of a token, so that a huge result is dropped without being tokenized.
const maxTokenBytes = 256

// AddResults appends a tool message for each call of the last turn. It returns the ids that follow that turn's
// stop token: the results and the next generation prompt. Added tokens that a result spells are encoded as text.
// If the ids would exceed maxTokens, or the images their limit, fits is false and nothing is appended.
func (c *Chat) AddResults(results []string, maxTokens int) (suffix []int32, fits bool, err error) {
	if len(results) != len(c.calls) || len(results) == 0 {
		return nil, false, fmt.Errorf("toolchat: %d results for %d calls", len(results), len(c.calls))
	}
	messages, size := make([]chat.Message, len(results)), 0
	var urls []string
	for i, result := range results {
		texts, images := splitImages(result)
		urls = append(urls, images...)
		if size += len(strings.Join(texts, "")); size/maxTokenBytes > maxTokens {
			return nil, false, nil
		}
		messages[i] = chat.ResultMessage(c.calls[i].Name, c.escape(texts))
	}
	text, err := c.history.ResultsText(messages, c.stop)
	if err != nil {
		return nil, false, err
	}
	suffix, err = c.images.Expand(c.tok, chat.EncodeEscaped(c.tok, nil, text), nil, urls, maxTokens)
	if _, isTooLong := errors.AsType[*imagefeed.LengthError](err); isTooLong || errors.Is(err, imagefeed.ErrTooManyImages) {
		return nil, false, nil
	} else if err != nil {
		return nil, false, fmt.Errorf("a tool's result: %w", err)
	}
	c.messages = append(c.messages, messages...)
	c.calls = nil
	c.inReasoning = chat.OpensReasoning(text)
	return suffix, true, nil
}

// imageMark encloses each data URL in a result or an observation. environments.py removes it from their text.
const imageMark = "\uFDD2"

// splitImages returns the texts around a result's images, and those.
func splitImages(result string) (texts, urls []string) {
	for i, part := range strings.Split(validText(result), imageMark) {
		if i%2 == 0 {
			texts = append(texts, part)
		} else {
			urls = append(urls, part)
		}
	}
	return texts, urls
}

// escape returns the content of a message that has an image between each two texts.
func (c *Chat) escape(texts []string) string {
	escaped := make([]string, len(texts))
	for i, text := range texts {
		escaped[i] = chat.EscapeTokens(c.tok, text)
	}
	return strings.Join(escaped, chat.ImagePart(""))
}

// unescaped returns messages with their real text.
func unescaped(messages []chat.Message) []chat.Message {
	messages = slices.Clone(messages)
	for i := range messages {
		if messages[i].Role != chat.Assistant {
			messages[i].Content = chat.UnescapeTokens(messages[i].Content)
		}
	}
	return messages
}
