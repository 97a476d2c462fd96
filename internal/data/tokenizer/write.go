package tokenizer

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
)

// Write writes the tokenizer as a tokenizer.json, indented, that Hugging Face's
// library loads and that gives the same ids there.
func (t *Tokenizer) Write(w io.Writer) error {
	data, err := t.MarshalJSON()
	if err != nil {
		return err
	}
	var out bytes.Buffer
	if err := json.Indent(&out, data, "", "  "); err != nil {
		return fmt.Errorf("tokenizer: %w", err)
	}
	out.WriteByte('\n')
	if _, err := out.WriteTo(w); err != nil {
		return fmt.Errorf("tokenizer: writing a tokenizer.json: %w", err)
	}
	return nil
}

// Hash returns the SHA-256 of MarshalJSON.
func (t *Tokenizer) Hash() [sha256.Size]byte {
	t.hashed.Do(func() {
		file, _ := t.MarshalJSON() // it cannot fail
		t.hash = sha256.Sum256(file)
	})
	return t.hash
}

// MarshalJSON returns the tokenizer as a tokenizer.json.
func (t *Tokenizer) MarshalJSON() ([]byte, error) {
	var b bytes.Buffer
	b.WriteString(`{"version":"1.0","truncation":null,"padding":null,"added_tokens":[`)
	ids := make([]int32, 0, len(t.vocab.added))
	for id := range t.vocab.added {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	for i, id := range ids {
		a := t.vocab.added[id]
		comma(&b, i)
		fmt.Fprintf(&b, `{"id":%d,"content":`, id)
		quote(&b, a.content)
		fmt.Fprintf(&b, `,"single_word":false,"lstrip":false,"rstrip":false,"normalized":%t,"special":%t}`, a.normalized, a.special)
	}
	b.WriteString(`],"normalizer":`)
	if t.nfc {
		b.WriteString(`{"type":"NFC"}`)
	} else {
		b.WriteString(`null`)
	}
	b.WriteString(`,"pre_tokenizer":`)
	t.writePreTokenizer(&b)
	b.WriteString(`,"post_processor":`)
	t.writePostProcessor(&b)
	b.WriteString(`,"decoder":{"type":"ByteLevel","add_prefix_space":false,"trim_offsets":false,"use_regex":false},`)
	fmt.Fprintf(&b, `"model":{"type":"BPE","dropout":null,"unk_token":null,"continuing_subword_prefix":null,"end_of_word_suffix":null,"fuse_unk":false,"byte_fallback":false,"ignore_merges":%t,"vocab":{`, t.ignoreMerges)
	names := make(map[int32]string, len(t.vocab.model))
	for i, m := range t.vocab.model {
		names[m.id] = m.name
		comma(&b, i)
		quote(&b, m.name)
		b.WriteByte(':')
		b.WriteString(strconv.Itoa(int(m.id)))
	}
	b.WriteString(`},"merges":[`)
	for i, s := range t.merges.ranked() {
		comma(&b, i)
		b.WriteByte('[')
		quote(&b, names[s.pair.left()])
		b.WriteByte(',')
		quote(&b, names[s.pair.right()])
		b.WriteByte(']')
	}
	b.WriteString(`]}}`)
	return b.Bytes(), nil
}

func (t *Tokenizer) writePreTokenizer(b *bytes.Buffer) {
	b.WriteString(`{"type":"Sequence","pretokenizers":[`)
	if t.digits {
		b.WriteString(`{"type":"Digits","individual_digits":true},`)
	}
	if t.pattern != GPT2 {
		b.WriteString(`{"type":"Split","pattern":{"Regex":`)
		quote(b, splitRegexes[t.pattern])
		b.WriteString(`},"behavior":"Isolated","invert":false},`)
	}
	fmt.Fprintf(b, `{"type":"ByteLevel","add_prefix_space":false,"trim_offsets":false,"use_regex":%t}]}`, t.pattern == GPT2)
}

func (t *Tokenizer) writePostProcessor(b *bytes.Buffer) {
	id, ok := t.BeginOfText()
	if !ok {
		b.WriteString("null")
		return
	}
	var name bytes.Buffer
	quote(&name, string(t.TokenBytes(id)))
	single := fmt.Sprintf(`{"SpecialToken":{"id":%s,"type_id":0}},{"Sequence":{"id":"A","type_id":0}}`, &name)
	fmt.Fprintf(b, `{"type":"TemplateProcessing","single":[%[1]s],"pair":[%[1]s,{"Sequence":{"id":"B","type_id":1}}],`, single)
	fmt.Fprintf(b, `"special_tokens":{%[1]s:{"id":%[1]s,"ids":[%[2]d],"tokens":[%[1]s]}}}`, &name, id)
}

func comma(b *bytes.Buffer, i int) {
	if i > 0 {
		b.WriteByte(',')
	}
}

// quote writes a JSON string. Unlike json.Marshal it leaves < and > readable.
func quote(b *bytes.Buffer, s string) {
	if !strings.ContainsFunc(s, needsEscape) {
		b.WriteByte('"')
		b.WriteString(s)
		b.WriteByte('"')
		return
	}
	e := json.NewEncoder(b)
	e.SetEscapeHTML(false)
	_ = e.Encode(s) // a string into a buffer cannot fail
	b.Truncate(b.Len() - 1)
}

// needsEscape holds for all that encoding/json escapes, which includes two separators and invalid bytes.
func needsEscape(r rune) bool { return r < ' ' || r == '"' || r == '\\' || r >= '\u2028' }
