package rowdecode

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
)

const shortAnswerCorrection = "the expected answer is read from final_answer, short_answer or expected_answer"

// expectedAnswer returns the text of the current row's columns.TaskAnswers, or "".
func (x *Decoder) expectedAnswer() (string, error) {
	for _, column := range columns.TaskAnswers {
		_, v := x.Cells.Find(column)
		if column == columns.VerlAnswer {
			v, _, _ = ParseCell(column, v) // a CSV cell has it as text
			v = v.Get("ground_truth")
		}
		if items := v.Array(); column == "final_answer" && len(items) == 1 { // OlympiadBench wraps it in a list
			v = items[0]
		}
		if strings.HasSuffix(column, "_answer") && v.String() != "" {
			x.Correct(shortAnswerCorrection)
		}
		switch {
		case v.Type == gjson.JSON && slices.ContainsFunc(v.Array(), isMessage): // decodeTaskRow reads those
			return "", nil
		case v.Type == gjson.JSON:
			return chat.JSONText(v)
		case v.Str != "":
			return v.Str, nil
		case v.Type != gjson.String && v.Type != gjson.Null:
			return v.Raw, nil
		}
	}
	return "", nil
}

// addAnswer completes a question from columns.TaskAnswers. For rewards they also replace a chat's last
// reply, which is then a worked solution.
func (x *Decoder) addAnswer(d *Document) error {
	messages := d.Chat.Messages
	answered := d.Answer() != ""
	if n := len(messages); n > 0 && messages[n-1].Role == chat.Assistant {
		messages, answered = messages[:n-1], answered || messages[n-1].Calls() != ""
	}
	if answered && !x.Options.PromptsOnly || x.Templates.completion != nil {
		return nil
	}
	answer, err := x.expectedAnswer()
	if answer != "" && d.Kind == Conversation {
		d.Chat.Messages = append(messages, chat.Message{Role: chat.Assistant, Content: answer})
	} else if answer != "" {
		d.Text = answer
	}
	return err
}

func (x *Decoder) hasExpectedAnswer() bool {
	answer, _ := x.expectedAnswer() // addAnswer reports the error
	return answer != ""
}
