package data

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

const promptingTemplate = turnTemplate + "{% if add_generation_prompt %}<|im_start|>assistant\n{% endif %}"

// tokenRow returns the row of a text whose trained parts are in brackets.
func tokenRow(tok *tokenizer.Tokenizer, marked string) string {
	var ids, labels []int32
	for i, part := range strings.Split(strings.ReplaceAll(marked, "]", "["), "[") {
		for _, id := range tok.Encode(nil, part) {
			ids = append(ids, id)
			labels = append(labels, []int32{-100, id}[i%2])
		}
	}
	line, _ := json.Marshal(map[string]any{"input_ids": ids, "labels": labels})
	return string(line) + "\n"
}

func TestTokenRowsAreTrainedAsTheyAre(t *testing.T) {
	const (
		system, user, header = "<|im_start|>system\nBe brief.<|im_end|>\n", "<|im_start|>user\nLot?<|im_end|>\n", "<|im_start|>assistant\n"
		prompt               = system + user + header
	)
	o := Options{Tokenizer: baseTokenizer(t, promptingTemplate)}
	for _, c := range []struct {
		marked, prompt, stop string
		isChat               bool // the messages are recovered
	}{
		{prompt + "[fig<|im_end|>\n]", prompt, "<|im_end|>", true},
		{"[" + prompt + "fig<|im_end|>\n]", prompt, "<|im_end|>", true},
		{system + user + "[" + header + "fig<|im_end|>]\n", prompt, "<|im_end|>", true},
		{prompt + "[fig<|endoftext|>]", prompt, "<|im_end|>", true},
		{prompt + "[no<|im_end|>]\n" + user + header + "[fig<|im_end|>]", prompt + "no<|im_end|>\n" + user + header, "<|im_end|>", true},
		{"Hello " + prompt + "[fig<|im_end|>]", "Hello " + prompt, "<|im_end|>", false},
		{"Lot: [fig<|endoftext|>]", "Lot: ", "", false},
		{"[A lot of figs]", "", "", false},
	} {
		s := rowSettings(t, "ids.jsonl", tokenRow(o.Tokenizer, c.marked))
		d, log := openLogged(t, s, o)
		if got := markedText(d); got != c.marked || strings.Contains(log, "warning") || d.Train.IsPlainText() {
			t.Errorf("trained %q, want %q; log:\n%s", got, c.marked, log)
		}
		if got := string(o.Tokenizer.Decode(nil, d.StopTokens())); got != c.stop {
			t.Errorf("%q: the stop tokens are %q, want %q", c.marked, got, c.stop)
		}
		if got := d.found().Requests.System; (got == "Be brief.") != c.isChat {
			t.Errorf("%q: the system prompt is %q", c.marked, got)
		}
		for q, err := range (QuestionReader{Scored: true}).Read(t.Context(), s, o.Tokenizer) {
			if c.prompt == "" {
				wantError(t, err, "ids.jsonl:1: the token ids have no prompt")
			} else if err != nil || q.Prompt != c.prompt || q.Answer != "fig" || !slices.Equal(q.PromptIDs, o.Tokenizer.Encode(nil, c.prompt)) {
				t.Errorf("%q: the question is %+v, %v", c.marked, q, err)
			}
		}
	}
}

func TestTokenRowsInParquetEqualThoseInJSONL(t *testing.T) {
	type row struct {
		IDs    []int32 `json:"input_ids" parquet:"input_ids,list"`
		Labels []int64 `json:"labels" parquet:"labels,list"`
		Mask   []int32 `json:"attention_mask" parquet:"attention_mask,list"`
	}
	o := Options{Tokenizer: baseTokenizer(t, promptingTemplate)}
	const marked = "<|im_start|>user\nLot %d?<|im_end|>\n<|im_start|>assistant\n[fig<|im_end|>]"
	var lines, table bytes.Buffer
	all := make([]row, 3*serialRows)
	for i := range all {
		r := &all[i]
		must(t, json.Unmarshal([]byte(tokenRow(o.Tokenizer, fmt.Sprintf(marked, i))), r))
		r.Mask = slices.Repeat([]int32{1}, len(r.IDs))
		r.Mask[0] = int32(i % 2)
		must(t, json.NewEncoder(&lines).Encode(r))
	}
	must(t, parquet.Write(&table, all))
	got, want := mustOpen(t, rowSettings(t, "a.parquet", table.String()), o), mustOpen(t, rowSettings(t, "a.jsonl", lines.String()), o)
	if got.Fingerprint != want.Fingerprint || markedText(got) != markedText(want) || got.Stats.TokenRows != len(all) {
		t.Errorf("Parquet gives %d rows of %.200q, JSONL %.200q", got.Stats.TokenRows, markedText(got), markedText(want))
	}
}

func TestTokenRowsGiveTheirOwnRequest(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, promptingTemplate)}
	for marked, want := range map[string]string{
		"[Lot?\n### Response:\nfig<|endoftext|>]": `{"prompt":"Lot?\n### Response:\n"}`,
		// The collator's padding is the end token.
		"[<|im_start|>user\nLot?]<|im_end|>[\n<|im_start|>assistant\nfig]<|im_end|>[\n]": `{"messages":[{"content":"Lot?","role":"user"}]}`,
	} {
		d, _ := openAllowed(t, rowSettings(t, "ids.jsonl", tokenRow(o.Tokenizer, marked)), o)
		if got := d.Requests().Example; got != want {
			t.Errorf("%q: the request is %s, want %s", marked, got, want)
		}
	}
}

func TestTokenRowMasksAndNotations(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, "")}
	ids := o.Tokenizer.Encode(nil, "abcd")
	fill := strings.NewReplacer("A", fmt.Sprint(ids[0]), "B", fmt.Sprint(ids[1]), "C", fmt.Sprint(ids[2]), "D", fmt.Sprint(ids[3])).Replace
	for row, want := range map[string]string{
		`{"input_ids": [A,B,C,D]}`:                                                                           "[abcd]",
		`{"input_ids": [A,B,C,D], "completion_mask": [0,0,1,1]}`:                                             "ab[cd]",
		`{"input_ids": [A,B,C,D], "assistant_masks": [false,false,true,false]}`:                              "ab[c]d",
		`{"input_ids": [A,B,C,D], "attention_mask": [0,1,1,0]}`:                                              "[bc]",
		`{"input_ids": [A,B,C,D], "labels": [-100,-100,C.0,-100], "attention_mask": [1,1,1,0]}`:              "ab[c]",
		`{"input_ids": [A,B,C,D], "labels": [-100,-100,C,D], "position_ids": [0,1,2,3], "seq_lengths": [4]}`: "ab[cd]",
		"input_ids,labels\n" + `"[A, B, C, D]",[-100 -100  C  D]`:                                            "ab[cd]",
	} {
		name := map[bool]string{true: "ids.jsonl", false: "ids.csv"}[row[0] == '{']
		d, log := openAllowed(t, rowSettings(t, name, fill(row)+"\n"), o)
		if got := markedText(d); got != want || strings.Contains(log, "ignored") {
			t.Errorf("%s: trained %q, want %q; log:\n%s", row, got, want, log)
		}
	}
	for row, want := range map[string]string{
		`{"input_ids": [A,999]}`:                                         `"input_ids" has the id 999 at index 1, outside the vocabulary of 261`,
		`{"input_ids": [A,-100]}`:                                        `"input_ids" has the id -100 at index 1`,
		`{"input_ids": []}`:                                              `"input_ids" has no token ids`,
		`{"input_ids": [[A,B]]}`:                                         "write a flat list of integers",
		`{"input_ids": "[A B ... D]"}`:                                   `has "..." at index 2`,
		`{"input_ids": [A,256,256,256]}`:                                 "seems to be padding",
		`{"input_ids": "abc"}`:                                           "not a list of integers",
		`{"input_ids": [A,B,C], "labels": [A,B]}`:                        `"labels" has 2 values, but "input_ids" has 3`,
		`{"input_ids": [A,B,C], "labels": [B,C,-100]}`:                   "not shifted",
		`{"input_ids": [A,B], "labels": [A,B], "attention_mask": [1,0]}`: "trains the padding at index 1",
		`{"input_ids": [A,B,C,D], "position_ids": [0,1,0,1]}`:            "packs several examples",
		`{"input_ids": [A,B,C,D], "seq_lengths": [2,2]}`:                 "packs several examples",
		`{"input_ids": [A,B,C,D], "attention_mask": [1,1,2,2]}`:          "packs several examples",
	} {
		s := rowSettings(t, "ids.jsonl", fill(`{"input_ids": [A,B]}`+"\n"+row+"\n"))
		_, err := Open(t.Context(), s, o)
		wantError(t, err, "ids.jsonl:2: ", want, "data.bad_rows")
		s.BadRows = skipBadRows
		if d, _ := openLogged(t, s, o); d.Stats.Skipped != 1 {
			t.Errorf("%s: skipped %d rows", row, d.Stats.Skipped)
		}
	}
}

func TestTokenPairsEqualTheirTexts(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, "")}
	ids := func(text string) []byte {
		list, _ := json.Marshal(o.Tokenizer.Encode(nil, text))
		return list
	}
	texts := rowSettings(t, "pairs.jsonl", `{"prompt": "Lot: ", "chosen": "fig", "rejected": "kiwi"}`+"\n")
	texts.Rows = "preference"
	want, _ := openLogged(t, texts, o)
	for suffix, repeated := range map[string]string{"_input_ids": "Lot: ", "_ids": ""} {
		s := rowSettings(t, "ids.jsonl", fmt.Sprintf(`{"prompt%[1]s": %s, "chosen%[1]s": %[3]s, "rejected%[1]s": %[4]s}`+"\n",
			suffix, ids("Lot: "), ids(repeated+"fig<|endoftext|>"), ids(repeated+"kiwi<|endoftext|>")))
		_, err := Open(t.Context(), s, o)
		wantError(t, err, chat.ErrPairs.Error())
		s.Rows = "preference"
		if d, log := openLogged(t, s, o); markedText(d) != markedText(want) || strings.Contains(log, "warning") {
			t.Errorf("trained %q, want %q; log:\n%s", markedText(d), markedText(want), log)
		}
	}
}

func TestTokenRowsOfAnotherTokenizerAreRefused(t *testing.T) {
	corpus, err := os.ReadFile("tokenizer/testdata/corpus.txt")
	must(t, err)
	train := func(text string, size int) *tokenizer.Tokenizer {
		options := tokenizer.Options{VocabSize: size, SpecialTokens: []string{"<|endoftext|>"}}
		tok, err := tokenizer.Train(func(yield func(string, error) bool) { yield(text, nil) }, options)
		must(t, err)
		return tok
	}
	own, other := train(string(corpus), 600), train(strings.Repeat("zyx wvu tsr qpo nml ", 9), 270)
	text := "[" + strings.NewReplacer("[", "", "]", "").Replace(strings.ToValidUTF8(string(corpus[:900]), "")) + "]"
	openLogged(t, rowSettings(t, "ids.jsonl", tokenRow(own, text)), Options{Tokenizer: own})
	s := rowSettings(t, "ids.jsonl", tokenRow(other, text))
	_, err = Open(t.Context(), s, Options{Tokenizer: own})
	wantError(t, err, "seem to be another model's", AllowOtherTokenizer)
	s.Tokenizer, s.VocabSize = TokenizerTrain, 300
	_, err = Open(t.Context(), s, Options{})
	wantError(t, err, "the tokenizer that made them")
}

func TestTokenRowsWithImages(t *testing.T) {
	o := imageOptions(t)
	const images = `"images": ["A.png"]`
	want, _ := openLogged(t, imageSettings(t, o, "chats.jsonl", imageRow(`["A.png"]`, "<image>Lot?", "fig")), o)
	var question Question
	reader := QuestionReader{Images: want.Images}
	for q, err := range reader.Read(t.Context(), *want.settings, o.Tokenizer) {
		must(t, err)
		question = q
	}
	row := func(pads int) string {
		prompt := strings.Replace(question.Prompt, chat.ImagePad, strings.Repeat(chat.ImagePad, pads), 1)
		return tokenRow(o.Tokenizer, prompt+"[fig<|im_end|>]")
	}
	pads := question.Images[0].Tokens()
	d, log := openLogged(t, imageSettings(t, o, "ids.jsonl", withColumns(row(pads), images)), o)
	var prompt []int32
	for i := int64(0); d.File.Token(0, i)&pack.NoLoss != 0; i++ {
		prompt = append(prompt, d.File.Token(0, i)&^pack.NoLoss)
	}
	if !slices.Equal(prompt, question.PromptIDs) || strings.Contains(log, "warning") {
		t.Errorf("the prompt is %v, and that of the chat %v; log:\n%s", prompt, question.PromptIDs, log)
	}
	_, err := Open(t.Context(), imageSettings(t, o, "ids.jsonl", withColumns(row(pads+1), images)), o)
	wantError(t, err, fmt.Sprintf("image 1 has %d tokens here, but %d in the token ids", pads, pads+1))
	_, err = Open(t.Context(), imageSettings(t, o, "ids.jsonl", row(pads)), o)
	wantError(t, err, "the token ids have 1 image, but the row has 0")
}

func TestTokenRowsGiveTheirThinkingMode(t *testing.T) {
	const prompt, direct = "<|im_start|>user\nLot?<|im_end|>\n<|im_start|>assistant\n", "<think>\n\n</think>\n\n"
	o := Options{Tokenizer: baseTokenizer(t, hubmodel.ThinkingTemplate("latest"))}
	for reply, wantPrompt := range map[string]string{
		direct + "[fig":                 direct,
		"[" + direct + "fig":            direct,
		"<think>\n[\n</think>\n\nfig":   direct,
		"<think>\n[So\n</think>\n\nfig": "<think>\n",
	} {
		s := rowSettings(t, "ids.jsonl", tokenRow(o.Tokenizer, prompt+reply+"<|im_end|>]"))
		d, _ := openLogged(t, s, o)
		if on, off := d.ThinkingReplies(); on+off != 1 || (off == 1) != (wantPrompt == direct) {
			t.Errorf("%q: %d replies with thinking, and %d without", reply, on, off)
		}
		for q, err := range (QuestionReader{Scored: true}).Read(t.Context(), s, o.Tokenizer) {
			if err != nil || q.Prompt != prompt+wantPrompt || q.Answer != "fig" {
				t.Errorf("%q: the question is %+v, %v", reply, q, err)
			}
		}
	}
}

// Scripts for Qwen3 often write ChatML themselves, without the think block that its template adds.
func TestTokenRowsWithoutThinkBlockKeepSystemPrompt(t *testing.T) {
	const prompt = "<|im_start|>system\nName a fruit.<|im_end|>\n<|im_start|>user\nLot?<|im_end|>\n<|im_start|>assistant\n"
	o := Options{Tokenizer: baseTokenizer(t, hubmodel.ThinkingTemplate("latest"))}
	d, _ := openLogged(t, rowSettings(t, "ids.jsonl", tokenRow(o.Tokenizer, prompt+"[fig<|im_end|>]")), o)
	if got := d.Requests(); got.System != "Name a fruit." || !strings.HasPrefix(got.Example, `{"prompt":`) {
		t.Errorf("got %+v, want the system prompt, and the row's own text as the example", got)
	}
}

func TestStopTokensEndReplies(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, "")}
	s := rowSettings(t, "ids.jsonl", tokenRow(o.Tokenizer, "Lot: [fig;]"))
	s.StopTokens = []string{";"}
	if d, _ := openLogged(t, s, o); !slices.Equal(d.StopTokens(), o.Tokenizer.Encode(nil, ";")) {
		t.Errorf("the stop tokens are %v, want that of the semicolon", d.StopTokens())
	}
	s.StopTokens = []string{";", "<|done|>"}
	_, err := Open(t.Context(), s, o)
	wantError(t, err, `data.stop_tokens: "<|done|>" is not one token`)
}

func TestTokenRowsThatWouldTrainOtherTokensStop(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, "")}
	row := tokenRow(o.Tokenizer, "Lot: [fig<|endoftext|>]")
	for rows, want := range map[string]string{
		withColumns(row, `"text": "Lot: fig"`):                     "set data.rows to tokens",
		strings.Replace(row, "labels", "label_ids", 1):             `the column "label_ids" beside "input_ids"`,
		withColumns(row, `"assistant_mask": [1]`):                  `the column "assistant_mask"`,
		`{"input_ids": [1, 2, 3], "label": 2}` + "\n":              `the column "label"`,
		tokenRow(o.Tokenizer, "Lot: [fig]<|endoftext|>"):           "will not learn to stop",
		row + strings.Repeat(tokenRow(o.Tokenizer, "Lot: fig"), 2): "(2 without an answer)",
	} {
		s := rowSettings(t, "ids.jsonl", rows)
		s.MinKept = defaultMinKept
		_, err := Open(t.Context(), s, o)
		wantError(t, err, want)
	}
	s := rowSettings(t, "ids.jsonl", withColumns(row, `"text": "Lot: fig"`))
	s.Rows = "tokens"
	if d, _ := openLogged(t, s, o); markedText(d) != "Lot: [fig<|endoftext|>]" {
		t.Errorf("trained %q", markedText(d))
	}
}
