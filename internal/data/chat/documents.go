package chat

import (
	"encoding/base64"
	"errors"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/gjson"
)

const documentCorrection = "documents and search results in a message are read as text"

// textFormats are the formats of Bedrock's documents whose bytes are text.
var textFormats = []string{"txt", "md", "csv", "html"}

var errDocumentNotText = errors.New("the content has a document that is a link or a file such as a PDF, which is not text; replace it with its text")

// documentIn returns the document or search result that a content part of Anthropic or Bedrock is.
func documentIn(part gjson.Result) (document gjson.Result, found bool) {
	if kind := part.Get("type").Str; kind != "" {
		return part, kind == "document" || kind == "search_result"
	}
	document = firstOf(part, "document", "searchResult")
	return document, document.IsObject() && !hasMember(part, "text", "value", "content")
}

// documentText prints the title, origin, context and text of a document, each on its own lines.
func documentText(document gjson.Result) (string, error) {
	var body []string
	switch source := document.Get("source"); {
	case source.Get("type").Str == "text":
		body = append(body, source.Get("data").Str)
	case hasMember(source, "bytes") && slices.Contains(textFormats, document.Get("format").Str):
		text, err := base64.StdEncoding.DecodeString(source.Get("bytes").Str)
		if err != nil || !utf8.Valid(text) {
			return "", errors.New(`the "bytes" of a document are not UTF-8 in base64; put its text under "text" instead`)
		}
		body = append(body, string(text))
	default:
		for _, block := range firstOf(document, "source.text", "source.content", "content", "text").Array() {
			if block.IsObject() {
				block = block.Get("text")
			}
			if block.Type != gjson.String {
				return "", errDocumentNotText
			}
			body = append(body, block.Str)
		}
	}
	if body == nil {
		return "", errDocumentNotText
	}
	header := []string{firstOf(document, "title", "name").Str, document.Get("source").Str, document.Get("context").Str}
	header = slices.DeleteFunc(header, func(line string) bool { return line == "" })
	return strings.Join(append(header, body...), "\n"), nil
}

// documentsAsText returns the parts of a message's content, with the text of each document as a paragraph of its own.
func (c *Conversation) documentsAsText(content gjson.Result) ([]gjson.Result, error) {
	parts := content.Array()
	atParagraphStart := true
	for i, part := range parts {
		document, found := documentIn(part)
		if !found {
			atParagraphStart = false
			continue
		}
		text, err := documentText(document)
		if err != nil {
			c.correct(mediaCorrection)
			return nil, err
		}
		if !atParagraphStart {
			text = "\n\n" + text
		}
		if i < len(parts)-1 {
			text += "\n\n"
		}
		parts[i] = gjson.Parse(quote(text))
		atParagraphStart = true
		c.correct(documentCorrection)
	}
	return parts, nil
}
