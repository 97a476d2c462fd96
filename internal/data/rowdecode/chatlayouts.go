package rowdecode

import (
	"errors"
	"fmt"
	"slices"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
)

// These layouts of chats are only detected.
const (
	xlamRows       = columns.XLAMRows
	transcriptRows = "transcript"
)

// decodeXLAM reads a query, the tools, and the calls in "answers". Without calls, the reply is that column as it is.
func (x *Decoder) decodeXLAM(d *Document) error {
	x.Cells = x.readPython(chat.AppendColumns(x.Cells[:0], d.Row.WithoutPadding()))
	query, err := x.text(d, "query")
	answer := pairPart{column: "answers", messages: columns.CallMessage(x.Cells.Get("answers"))}
	if err == nil && answer.messages == nil {
		answer.text, err = x.answerText(d, "answers")
	}
	if err != nil {
		return err
	}
	x.convertTools()
	return x.decodeAnswer(d, pairPart{column: "query", messages: oneMessage(chat.User, query)}, answer)
}

func (x *Decoder) convertTools() {
	if i := slices.IndexFunc(x.Cells, func(c chat.Column) bool { return c.Name == "tools" }); i >= 0 {
		x.Cells[i].Value = columns.ToolSchemas(x.Cells[i].Value)
	}
}

const transcriptCorrection = "Human: and Assistant: transcripts are read as chats"

// transcript returns the messages of a text with the speakers Human and Assistant, if rows become chats.
func (x *Decoder) transcript(text string) (messages []gjson.Result) {
	if x.Options.Template.Chat {
		if messages = columns.Transcript(text); messages != nil {
			x.Correct(transcriptCorrection)
		}
	}
	return messages
}

// promptTranscript is transcript for a prompt. One that ends with a reply is a text about a chat.
func (x *Decoder) promptTranscript(text string) []gjson.Result {
	if turns := columns.Transcript(text); len(turns) == 0 || chat.RoleOf(turns[len(turns)-1]) != chat.User {
		return nil
	}
	return x.transcript(text)
}

func (x *Decoder) decodeTranscript(d *Document) error {
	key := x.Options.TextKey
	messages := x.transcript(x.Cells.Get(key).Str)
	if messages == nil {
		return fmt.Errorf("column %.40q is no Human: and Assistant: transcript, as that of the first row is; to train on plain text, set data.rows to text", key)
	}
	return x.decodeAnswer(d, pairPart{}, pairPart{column: key, messages: messages})
}

// ErrNestedPrompt is the fault of a whole file more often than of a row, so skipping is not advised.
var ErrNestedPrompt = errors.New(columns.Hint + ", which take dotted paths such as question.stem")
