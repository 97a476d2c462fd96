package initconfig

import (
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const callsTemplate = `{% if tools %}{{ tools | tojson }}{% endif %}{% for m in messages %}<|im_start|>{{ m.role + '\n' }}` +
	`{% if m.reasoning_content %}({{ m.reasoning_content }}){% endif %}{{ m.content or '' }}` +
	`{% for c in m.tool_calls or [] %}<call>{{ c.function.name }}{{ c.function.arguments | tojson }}{% endfor %}{{ '<|im_end|>\n' }}{% endfor %}` +
	`{% if add_generation_prompt %}{{ '<|im_start|>assistant\n' }}{% endif %}`

// testChat is a conversation in no particular form.
type testChat struct {
	system   string
	hasTools bool
	turns    []testTurn
}

type testTurn struct {
	role, text, reasoning string
	lots                  []int // that a reply asks the tool about, or that the results are for
}

// randomChat ends with a reply. A plain chat has no calls or reasoning.
func randomChat(r *rand.Rand, plain bool) testChat {
	sentence := func() string {
		return fmt.Sprintf("Lot %d has %s", r.IntN(1e6), []string{"figs.", "\"Öl\" \\ 油", "two\nlines", "{{ none }}"}[r.IntN(4)])
	}
	sometimes := func() string { return []string{"", sentence()}[r.IntN(2)] }
	c := testChat{system: sentence(), hasTools: !plain}
	for range 1 + r.IntN(3) {
		c.turns = append(c.turns, testTurn{role: "user", text: sentence()})
		reply := testTurn{role: "assistant", text: sentence()}
		if lots := r.Perm(9)[:r.IntN(3)]; !plain && len(lots) > 0 {
			c.turns = append(c.turns, testTurn{"assistant", sometimes(), sometimes(), lots}, testTurn{role: "tool", lots: lots})
			reply.reasoning = sometimes()
		}
		c.turns = append(c.turns, reply)
	}
	return c
}

// apiForm writes chats as one vendor's API does. Its strings are formats of JSON: %[1]d is a lot, and %q or %s is the content.
type apiForm struct {
	system, tools, messages, response string
	message                           func(t testTurn) []string
}

// partsForm returns the writer of messages whose content is a list of parts.
func partsForm(key, assistant, text, reasoning, call, result string) func(testTurn) []string {
	return func(t testTurn) []string {
		role := "user"
		if t.role == "assistant" {
			role = assistant
		}
		return []string{fmt.Sprintf(`{"role":%q,%q:[%s]}`, role, key, strings.Join(t.parts(text, reasoning, call, result), ","))}
	}
}

func (t testTurn) parts(text, reasoning, call, result string) (parts []string) {
	if t.reasoning != "" {
		parts = append(parts, fmt.Sprintf(reasoning, t.reasoning))
	}
	if t.text != "" {
		parts = append(parts, fmt.Sprintf(text, t.text))
	}
	for _, lot := range t.lots {
		parts = append(parts, fmt.Sprintf(map[string]string{"assistant": call, "tool": result}[t.role], lot))
	}
	return parts
}

func openAIMessages(t testTurn) []string {
	parts := testTurn{role: t.role, lots: t.lots}.parts("", "",
		`{"id":"c%[1]d","type":"function","function":{"name":"weigh","arguments":"{\"lot\":%[1]d}"}}`,
		`{"role":"tool","tool_call_id":"c%[1]d","content":"{\"kg\": %[1]d}"}`)
	if t.role == "tool" {
		return parts
	}
	return []string{fmt.Sprintf(`{"role":%q,"content":%q,"reasoning_content":%q,"tool_calls":[%s]}`, t.role, t.text, t.reasoning, strings.Join(parts, ","))}
}

const (
	weighTool   = `"name":"weigh","description":"Weighs a lot."`
	weighSchema = `{"type":"object","properties":{"lot":{"type":"integer"}}}`
)

var apiForms = map[string]apiForm{
	"OpenAI": {
		`"system":%q`, `"tools":[{"type":"function","function":{` + weighTool + `,"parameters":` + weighSchema + `}}]`, "messages",
		`{"status_code":200,"body":{"choices":[{"index":0,"message":%s,"finish_reason":"stop"},{"message":{"role":"assistant","content":"No."}}]}}`,
		openAIMessages,
	},
	"Responses": {
		`"instructions":%q`, `"tools":[{"type":"function",` + weighTool + `,"parameters":` + weighSchema + `}]`, "input",
		`{"object":"response","status":"completed","output":[%s]}`,
		func(t testTurn) []string {
			return t.parts(`{"type":"message","phase":"final_answer","role":"`+t.role+`","content":[{"type":"output_text","text":%q}]}`,
				`{"type":"reasoning","summary":[{"type":"summary_text","text":%q}]}`,
				`{"type":"function_call","call_id":"c%[1]d","name":"weigh","arguments":"{\"lot\":%[1]d}"}`,
				`{"type":"function_call_output","call_id":"c%[1]d","output":"{\"kg\": %[1]d}"}`)
		},
	},
	"Anthropic": {
		`"system":[{"type":"text","text":%q}]`, `"tools":[{` + weighTool + `,"input_schema":` + weighSchema + `,"type":"custom","cache_control":{"type":"ephemeral"}}]`, "messages",
		`{"type":"succeeded","message":%s}`,
		partsForm("content", "assistant", `{"type":"text","text":%q}`, `{"type":"thinking","thinking":%q,"signature":"x"}`,
			`{"type":"tool_use","id":"c%[1]d","name":"weigh","input":{"lot":%[1]d}}`,
			`{"type":"tool_result","tool_use_id":"c%[1]d","content":"{\"kg\": %[1]d}"}`),
	},
	"Azure agents": {
		`"system":%q`, `"tools":[{` + weighTool + `,"parameters":` + weighSchema + `}]`, "messages", `[%s]`,
		partsForm("content", "assistant", `{"type":"text","text":%q}`, `{"type":"reasoning","text":%q}`,
			`{"type":"tool_call","tool_call_id":"c%[1]d","name":"weigh","arguments":{"lot":%[1]d}}`,
			`{"type":"tool_result","tool_result":{"kg":%d}}`),
	},
	"Gemini": {
		`"systemInstruction":{"role":"system","parts":[{"text":%q}]}`,
		`"tools":[{"functionDeclarations":[{` + weighTool + `,"parameters":{"type":"OBJECT","properties":{"lot":{"type":"INTEGER"}}}}]}]`, "contents",
		`{"candidates":[{"content":%s,"finishReason":"STOP"}]}`,
		partsForm("parts", "model", `{"text":%q}`, `{"text":%q,"thought":true}`,
			`{"functionCall":{"name":"weigh","args":{"lot":%d}}}`, `{"functionResponse":{"name":"weigh","response":{"kg":%d}}}`),
	},
	"Bedrock": {
		`"schemaVersion":"bedrock-conversation-2024","system":[{"text":%q},{"cachePoint":{"type":"default"}}]`,
		`"toolConfig":{"tools":[{"toolSpec":{` + weighTool + `,"inputSchema":{"json":` + weighSchema + `}}}]}`, "messages",
		`{"output":{"message":%s},"stopReason":"end_turn"}`,
		partsForm("content", "assistant", `{"text":%q}`, `{"reasoningContent":{"reasoningText":{"text":%q}}}`,
			`{"toolUse":{"toolUseId":"c%[1]d","name":"weigh","input":{"lot":%[1]d}}}`,
			`{"toolResult":{"toolUseId":"c%[1]d","content":[{"json":{"kg":%[1]d}}]}}`),
	},
}

func (f apiForm) list(turns []testTurn) string {
	var messages []string
	for _, t := range turns {
		messages = append(messages, f.message(t)...)
	}
	return strings.Join(messages, ",")
}

// members prints a request without its braces, with the messages under key.
func (f apiForm) members(c testChat, key string) string {
	members := fmt.Sprintf(f.system+`,%q:[%s]`, c.system, key, f.list(c.turns))
	if c.hasTools {
		members += "," + f.tools
	}
	return members
}

// splitLast returns the request for the last reply, and that reply.
func (f apiForm) splitLast(c testChat, key string) (request, reply string) {
	last := len(c.turns) - 1
	reply = f.list(c.turns[last:])
	c.turns = c.turns[:last]
	return f.members(c, key), reply
}

// plainForm returns the writer of rows, given their format and that of each question with its reply.
func plainForm(row, turn string) func(testChat) string {
	return func(c testChat) string {
		var turns []string
		for pair := range slices.Chunk(c.turns, 2) {
			turns = append(turns, fmt.Sprintf(turn, pair[0].text, pair[1].text, c.system))
		}
		return fmt.Sprintf(row, strings.Join(turns, ","), c.system)
	}
}

// trainedPacks runs init on the chats, and its first command if it stops. It returns the tokens and targets.
func trainedPacks(t *testing.T, name string, chats []testChat, write func(testChat) string) []pack.Pack {
	t.Helper()
	var lines strings.Builder
	for _, c := range chats {
		lines.WriteString(write(c) + "\n")
	}
	writeFile(t, "rows.jsonl", lines.String())
	out := runInit(t, Options{Set: []string{"data.holdout=0", "train.batch=1"}})
	if out.stopped && out.commands != nil {
		out = runInit(t, out.commands[0])
	}
	if out.stopped || out.examples != len(chats) || strings.Contains(out.messages, "warning") || strings.Contains(out.messages, "left out") {
		t.Errorf("%s: %d examples, and:\n%s", name, out.examples, out.messages)
	}
	return out.packs
}

func TestChatFormsGiveTheSameTokensAndMasks(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", callsTemplate)
	config, err := os.ReadFile("model/config.json")
	must(t, err)
	writeFile(t, "model/config.json", regexp.MustCompile(`("max_position_embeddings": *)\d+`).ReplaceAllString(string(config), "${1}2048"))
	r := rand.New(rand.NewPCG(testtier.Seed(t), 102))
	var plain, traces, logs []testChat
	for range 8 {
		plain = append(plain, randomChat(r, true))
		c := randomChat(r, false)
		logs = append(logs, c)
		c.turns = c.turns[:2+r.IntN(len(c.turns)-1)] // any role may speak last
		traces = append(traces, c)
	}
	check := func(name string, chats []testChat, want []pack.Pack, write func(testChat) string) {
		if got := trainedPacks(t, name, chats, write); got == nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the tokens or masks differ from those of the standard form; the first row is\n%s", name, write(chats[0]))
		}
	}
	standard := func(c testChat) string { return "{" + apiForms["OpenAI"].members(c, "messages") + "}" }
	wantTraces := trainedPacks(t, "traces", traces, standard)
	wantLogs := trainedPacks(t, "logs", logs, func(c testChat) string {
		request, reply := apiForms["OpenAI"].splitLast(c, "prompt")
		return "{" + request + `,"completion":[` + reply + "]}"
	})
	for name, f := range apiForms {
		check(name, traces, wantTraces, func(c testChat) string { return "{" + f.members(c, f.messages) + "}" })
		check(name+", nested", traces, wantTraces, func(c testChat) string {
			return fmt.Sprintf(`{"traj":{%s},"trial":%d}`, f.members(c, f.messages), len(c.turns))
		})
		for _, format := range []string{`{%s,"response":%s}`, `{"modelInput":{%s},"modelOutput":%s}`, `[{%s},%s]`} {
			check(name+" in "+format, logs, wantLogs, func(c testChat) string {
				request, reply := f.splitLast(c, f.messages)
				return fmt.Sprintf(format, request, fmt.Sprintf(f.response, reply))
			})
		}
	}
	wantPlain := trainedPacks(t, "plain", plain, standard)
	for _, f := range [][2]string{
		{`{"conversation":[%[1]s]}`, `{"input":%q,"output":%q,"system":%q}`},
		{`{"conversations":[%[1]s]}`, `{"input":%q,"output":%q,"system":%q}`},
		{`{"conversations":[%s],"system":%q}`, `{"from":"human","value":%[1]q},{"from":"gpt","value":%[2]q}`},
		{`{"messages":[%s],"system":%q}`, `["human",%[1]q],["ai",%[2]q]`},
		{`{"original":[%s],"system":%q}`, `["customer",%[1]q],["agent",%[2]q]`},
		{`{"conv":[%s],"system":%q}`, `{"user":%[1]q,"sys":%[2]q}`},
		{`{"whole_conv":[%s],"system":%q}`, `{"user prompt":%[1]q,"assistant answer":%[2]q}`},
		{`{"turns":[%s],"system":%q}`, `{"userUtterance":%[1]q,"systemResponse":%[2]q}`},
		{`{"turns":[%s],"system":%q}`, `{"utterance":%[1]q,"response":%[2]q}`},
		{`{"dialogue":[%s],"system":%q}`, `{"model":"m","patient":%[1]q,"doctor":%[2]q}`},
		{`{"conversations":[%s],"system":%q}`, `%[1]q,%[2]q`},
		{`{"dialog":[%s],"system":%q}`, `%[1]q,%[2]q`},
		{`{"texts":[%s],"system":%q}`, `{"Human":%[1]q,"Assistant":%[2]q}`},
		{`{"history":[%s],"system":%q}`, `[%[1]q,%[2]q]`},
		{`{"turns":[%s],"system":%q}`, `{"speaker":"USER","utterance":%[1]q},{"speaker":"SYSTEM","utterance":%[2]q}`},
		{`{"messages":[%s],"system":%q}`, `{"sender":"customer","text":%[1]q},{"sender":"agent","text":%[2]q}`},
		{`{"lesson":[%s],"system":%q}`, `{"user":"student","text":%[1]q},{"user":"tutor","text":%[2]q}`},
		{`{"log":[%s],"system":%q}`, `{"type":"human","data":{"type":"human","content":%[1]q}},{"type":"ai","content":%[2]q}`},
		{`[{"role":"system","content":%[2]q},%[1]s]`, `{"role":"user","content":%[1]q},{"role":"assistant","content":%[2]q}`},
	} {
		check(f[0], plain, wantPlain, plainForm(f[0], f[1]))
	}
}

func TestInitSkipsEmptyAnswers(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	for _, c := range []struct{ last, set, want string }{
		{`"Fig."`, "", "skip"},
		{`""`, "", "skip"},
		{`null`, "", "skip"},
		{`""`, "data.empty_answers=train", "train"},
	} {
		writeFile(t, "rows.jsonl", repeatRow(`{"instruction": "Lot %d?", "output": "Fig."}`, 9)+`{"instruction": "And?", "output": `+c.last+"}")
		cfg, _, err := initialize(t, "model", "rows.jsonl", strings.Fields(c.set)...)
		if err != nil || cfg.Data.EmptyAnswers != c.want {
			t.Errorf("%+v: got %s, %v", c, cfg.Data.EmptyAnswers, err)
		}
	}
}

func TestDocumentKeepsTheTextBesideItsList(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	for question, answer := range map[string]string{"question": "answer", "prompt": "completion"} {
		var qas []object
		for i := range 12 {
			qas = append(qas, object{question: fmt.Sprint("What is in lot ", i), answer: fruit(i)})
		}
		writeRows(t, 1, func(int) object { return object{"report": "All lots came in.", "qas": qas} })
		out := runInit(t, Options{})
		if !out.stopped || len(out.commands) != 1 {
			t.Fatalf("%s: %s", question, out.messages)
		}
		out = runInit(t, out.commands[0])
		if out.examples != 12 || !strings.Contains(out.first, "user All lots came in.  What") || strings.Contains(out.messages, "nothing is held out") {
			t.Errorf("%s: %d examples:\n%s\n%s", question, out.examples, out.first, out.messages)
		}
	}
}

func TestNoGuessWithoutEvidence(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	note := func(i int) string { return fmt.Sprint("A note on lot ", i) }
	for _, row := range []func(i int) object{
		func(i int) object { return object{"x": note(i), "y": note(i + 50), "z": note(i + 100)} },
		func(i int) object { return object{"x": note(i), "trial": i % 4, "seed": i % 5} },
		func(i int) object {
			return object{"scene": note(i), "dialog": []object{{"who": "Ann", "says": note(i + 50)}}}
		},
		func(i int) object { // these pairs are no turns
			return object{"chat_logs": []object{{"who": "Ann", "text": note(i)}}, "remarks": [][]string{{note(i), "calm"}, {note(i + 1), "rude"}}}
		},
		func(i int) object { // the prompt would contain the answer
			step := object{"who": "Ann", "text": note(i), "targets": []any{"lot", i}}
			return object{"scene": note(i + 50), "moves": []object{step, step}}
		},
	} {
		writeRows(t, 24, row)
		if out := runInit(t, Options{}); !out.stopped || !strings.Contains(out.messages, "--prompt-column COLUMN --answer-column COLUMN\nor convert the rows") {
			t.Errorf("%v: %s", row(0), out.messages)
		}
	}
}

func TestAnnotationsStayOutOfGuessedPrompt(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	// The columns are written in alphabetical order, so one precedes the answer and one follows it.
	for name, every := range map[string]int{"b_spans": 4, "d_spans": 1} {
		writeRows(t, 24, func(i int) object {
			row := object{"a_enquiry": fmt.Sprint("What is in lot ", i), "c_response": fmt.Sprint("Figs are in lot ", i), name: ""}
			if i%every == 0 {
				row[name] = fmt.Sprint("wrong about lot ", i)
			}
			return row
		})
		first, others, _ := strings.Cut(runInit(t, Options{}).messages, "the guess leaves out ")
		if !strings.Contains(first, "--prompt-column a_enquiry --answer-column c_response") || !strings.Contains(others, name) {
			t.Errorf("%s: %s%s", name, first, others)
		}
	}
}

func TestQuestionBesideChatIsNoReply(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeRows(t, 24, func(i int) object {
		turns := [][]string{{"user", fmt.Sprint("Weigh lot ", i)}, {"assistant", "It has 5 kg."}, {"user", "And in grams?"}}
		return object{"conversation": turns, "target_question": fmt.Sprint("Is the reply about lot ", i)}
	})
	if out := runInit(t, Options{}); out.examples != 24 || strings.Contains(out.messages, "--answer-column target_question") {
		t.Errorf("%d examples, and:\n%s", out.examples, out.messages)
	}
}

func TestInitReadsOrRejectsLoggedAPICalls(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", callsTemplate)
	const (
		ask     = `{"role":"user","content":"Lot %d?"}`
		reply   = `{"role":"assistant","content":"Figs."}`
		request = `"request":{"messages":[` + ask + `]}`
	)
	for _, c := range []struct{ row, want string }{
		{`"request":{"messages":[` + ask + `,{"role":"assistant","content":"It has"}]},` +
			`"response":{"role":"assistant","content":" figs.","stop_reason":"end_turn"}`, "It has figs.<|im_end|>"},
		{request + `,"response":{"output":[{"type":"web_search_call","id":"w"},` + reply + `]}`, `an item of type "web_search_call" is not`},
		{request + `,"response":{"choices":[{"message":` + reply + `,"finish_reason":"content_filter"}]}`, "as cut off"},
		{request + `,"result":{"type":"succeeded","message":{"role":"assistant","content":"Fi","stop_reason":"max_tokens"}}`, "as cut off"},
		{`"request":{"model":"m","input":"Lot %d?","previous_response_id":"r"},"response":{"output":[` + reply + `]}`, "only by an id"},
		{`"messages":[` + ask + `,{"role":"function","name":"f","content":null},` + reply + `]`, "|tool |"},
		{`"messages":[` + ask + `,{"role":"assistant","tool_calls":[{"type":"custom","custom":{"name":"f","input":"x"}}]}]`, `<call>f{"input": "x"}`},
		{request + `,"response":{"candidates":[{"content":` + reply + `,"finish_reason":"SAFETY"}]}`, "as cut off"},
		{request + `,"response":{"output":{"message":` + reply + `},"stopReason":"guardrail_intervened"}`, "as cut off"},
		{`"messages":[` + ask + `,{"role":"assistant","content":"Figs.","annotations":[{"name":"api_call","value":"weigh"}]}]`, `"annotations" of assistant`},
		{`"a":[{"role":"user","content":"Hi"},` + reply + `],"b":[` + ask + `],"c":[` + reply + `]`, "user Lot 0?|"},
		{`"custom_id":"a","params":{"messages":[` + ask + `]}`, "in separate files"},
		{`"custom_id":"a%d","response":{"body":{"choices":[{"message":` + reply + `}]}}`, "in separate files"},
	} {
		writeFile(t, "rows.jsonl", repeatRow("{"+c.row+"}", 8))
		out := runInit(t, Options{})
		if out.stopped && out.commands != nil && !strings.Contains(out.messages, columnPlaceholder) {
			out = runInit(t, out.commands[0])
		}
		if got := out.messages + out.first; !strings.Contains(got, c.want) {
			t.Errorf("%s: want %q in:\n%s", c.row, c.want, got)
		}
	}
}

func TestFailedRequestInLogIsLeftOut(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	const request = `{"messages":[{"role":"user","content":"Lot %d?"}]}`
	answered := repeatRow(`[`+request+`,{"choices":[{"message":{"role":"assistant","content":"Figs."}}]},{"row_id":1}]`, 8)
	writeFile(t, "rows.jsonl", repeatRow(`[`+request+`,["Rate limit reached","Timeout"],{"row_id":2}]`, 2)+answered)
	out := runInit(t, Options{})
	if out.commands == nil {
		t.Fatal(out.messages)
	}
	if out = runInit(t, out.commands[0]); out.examples != 8 {
		t.Errorf("%d examples, and:\n%s", out.examples, out.messages)
	}
}

func TestReplyBesideChatIsOfferedUnderAnyName(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	for name, stops := range map[string]bool{"prediction": true, "antwort": false} {
		writeRows(t, 24, func(i int) object {
			turns := [][]string{{"user", "Hi"}, {"assistant", "Hello."}, {"user", fmt.Sprint("Weigh lot ", i)}}
			return object{"messages": turns, name: fmt.Sprintf("It has %d kg.", i)}
		})
		out := runInit(t, Options{})
		if out.stopped != stops || out.commands == nil || out.commands[0].Columns.Answer() != name {
			t.Errorf("%s: %s", name, out.messages)
		}
	}
}

func TestDocumentKeepsNestedText(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	qas := []object{{"question": "Who owns lot 99?", "answer": []string{}}} // unanswered
	for i := range 12 {
		qas = append(qas, object{"question": fmt.Sprint("What is in lot ", i), "answer": fruit(i)})
	}
	writeRows(t, 1, func(int) object {
		return object{"meeting": object{"minutes": "All lots came in."}, "info": object{"text": "Made for a test."}, "qas": qas}
	})
	out := runInit(t, Options{})
	if out.commands == nil {
		t.Fatal(out.messages)
	}
	if out = runInit(t, out.commands[0]); out.examples != 12 || !strings.Contains(out.first, "user All lots came in.  What") {
		t.Errorf("%d examples:\n%s\n%s", out.examples, out.first, out.messages)
	}
}
