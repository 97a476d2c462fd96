package task

import (
	"bytes"
	"regexp"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/decode"
)

// readReply feeds text to the task's format in pieces of size bytes, until generation ends.
func readReply(task *Task, text string, size int) (answer string, r reply) {
	for r.finish = decode.Length; len(text) > 0 && r.tokens < task.format.maxTokens; {
		n := min(size, len(text))
		r.tokens++
		if task.format.extend(&r, []byte(text[:n])) {
			r.finish = decode.Complete
			break
		}
		text = text[n:]
	}
	return task.format.answer(r.text), r
}

func TestReplyAnswers(t *testing.T) {
	long := strings.Repeat("step\n", 40)
	for _, c := range []struct {
		name, expected, pattern, reply, want string
	}{
		{"first line", "a", "", "\n a\nb", "a"},
		{"multiline", "a\nb", "", "\n a\nb", "a\nb"},
		{"think block", "42", "", "<think>" + long + "</think>\n\n42\nmore", "42"},
		{"two think blocks", "42", "", "<think></think><think>x</think>42", "42"},
		{"tag longer than the answer", "4", "", "<thinking>x</thinking>4", "4"},
		{"bracket tags", "4", "", " [THINK]x\ny[/THINK] 4", "4"},
		{"unclosed think block", "42", "", "<think>42", "<think>42"},
		{"think block in the row", "<think>other\nsteps</think>42", "", "<think>x</think>42", "42"},
		{"answer like a tag", "<", "", "<", "<"},
		{"GSM8K row", "six sevens\n#### 42", "", long + "#### 42", "42"},
		{"GSM8K row, bare reply", "six sevens\n#### 42", "", "42", "42"},
		{"group", "42", `\\boxed\{(.+)\}`, long + `so \boxed{42}.`, "42"},
		{"last match", "It is 42.", `\d+`, "6 times 7\nis 42", "42"},
		{"alternative groups", "42", `= (\d+)|is (\d+)`, "it is 42", "42"},
		{"no match in the think block", "42", `\d+`, "<think>42</think>none", "none"},
	} {
		var o Options
		if c.pattern != "" {
			o.Pattern = regexp.MustCompile(c.pattern)
		}
		task, err := newTask(t, "{}", o, c.expected)
		if err != nil {
			t.Fatal(err)
		}
		for _, size := range []int{1, 3, 1000} {
			if got, _ := readReply(task, c.reply, size); got != c.want {
				t.Errorf("%s, %d bytes per token: answer %q, want %q", c.name, size, got, c.want)
			}
		}
		if right := task.examples[0].Answer == c.want; right == (c.name == "unclosed think block" || c.name == "no match in the think block") {
			t.Errorf("%s: the expected answer is %q", c.name, task.examples[0].Answer)
		}
	}
}

func TestReplyLimits(t *testing.T) {
	endless := strings.Repeat("x", 2000)
	for _, c := range []struct {
		expected string
		limit    int
		reply    string
		tokens   int
		finish   string
	}{
		{"42", 0, endless, 2 + answerSlack, decode.Complete},
		{"42", 0, "<think></think>" + endless, 15 + 2 + answerSlack, decode.Complete},
		{"42", 0, "<think>" + endless, minReasoningTokens + 2 + answerSlack, decode.Length},
		{"<think>" + endless[:285] + "</think>42", 0, "<think>" + endless, 2*300 + 2 + answerSlack, decode.Length},
		{"42", 20, endless, 20, decode.Length},
		{"42", 1000, "<think>" + endless, 1000, decode.Length},
	} {
		task, err := newTask(t, "{}", Options{MaxNewTokens: c.limit}, c.expected)
		if err != nil {
			t.Fatal(err)
		}
		if _, r := readReply(task, c.reply, 1); r.tokens != c.tokens || r.finish != c.finish {
			t.Errorf("limit %d, reply %.20q: %d tokens, finish %q; want %d, %q", c.limit, c.reply, r.tokens, r.finish, c.tokens, c.finish)
		}
	}
}

func TestThinkBlockOpenedByPrompt(t *testing.T) {
	const prompt = "question<think>\n"
	for _, text := range []string{"steps\n</think>42", "42"} {
		if got := (replyFormat{firstLine: true}).answer(dropUnusedTag(prompt, openThinkTag(prompt)+text)); got != "42" {
			t.Errorf("the answer of %q is %q", text, got)
		}
	}
}

func TestCommonFormats(t *testing.T) {
	for i, text := range []string{
		"6*7\n#### 42", `so $\boxed{42}$.`, "<answer>\n42\n</answer>", "6*7.\nAnswer: 42\n", "6*7.\nThe answer is 42.\n", "<r>6*7</r>\n42", "6*7\n42\n", "6*7 gives 42 apples",
	} {
		if got := commonFormats[i].answer(text); got != "42" {
			t.Errorf("%s extracts %q from %q", commonFormats[i], got, text)
		}
	}
}

func TestFingerprintCoversScoringOptions(t *testing.T) {
	plain, _ := newTask(t, "{}", Options{}, "42")
	for _, o := range []Options{{MaxNewTokens: 9}, {Pattern: regexp.MustCompile(`\d+`)}} {
		if task, _ := newTask(t, "{}", o, "42"); bytes.Equal(task.Fingerprint(), plain.Fingerprint()) {
			t.Errorf("%+v keeps the fingerprint", o)
		}
		if _, err := newTask(t, `{"choices": ["42", "x"]}`, o, "42"); err == nil {
			t.Errorf("%+v is accepted for multiple choice", o)
		}
	}
}
