package chat

import (
	"errors"
	"slices"
	"strings"
	"unicode"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// ErrNoPairs marks data that is read as preference pairs and has none.
var ErrNoPairs = errors.New(`train.objective: dpo needs preference pairs, in the columns "chosen" and "rejected"`)

// ErrPairs marks preference pairs that are read as something else.
var ErrPairs = errors.New("preference pairs need train.objective: dpo")

// RewardHint ends an error about rows that have prompts but no replies to imitate.
const RewardHint = "to train on prompts with rewards (GRPO), use gofsdp init --reward"

// ErrEmptyHoldout marks a held-out split in which no row has a token to predict. A larger split may have one.
var ErrEmptyHoldout = errors.New("no held-out document has text to predict")

// ErrSkippable marks the error of a bad row if most other rows are good, so that data.bad_rows=skip would help.
var ErrSkippable = errors.New("the row can be skipped")

// ErrMixedKinds marks files that can be read together only as data.sources.
var ErrMixedKinds = errors.New("mix plain text with chats or prompt/completion pairs; to train on both, list them in data.sources")

// Columns are the members of a row, parsed once.
type Columns []Column

// Column is one member of a row.
type Column struct {
	Name  string
	Value gjson.Result
}

// AppendColumns appends a row's columns to dst.
func AppendColumns(dst Columns, row rows.Row) Columns {
	for key, value := range gjson.Parse(row.JSON()).ForEach {
		dst = append(dst, Column{key.Str, value})
	}
	return dst
}

// Get returns a column's value. The last of duplicate keys wins, as in Python.
func (cs Columns) Get(name string) gjson.Result {
	for _, c := range slices.Backward(cs) {
		if c.Name == name {
			return c.Value
		}
	}
	return gjson.Result{}
}

func (cs Columns) names() (names []string) {
	for _, c := range cs {
		names = append(names, c.Name)
	}
	return names
}

// Find is Get in any case, and also returns the name as the row spells it.
func (cs Columns) Find(name string) (string, gjson.Result) {
	if v := cs.Get(name); v.Exists() {
		return name, v
	}
	for i := range cs {
		if strings.EqualFold(cs[i].Name, name) {
			return cs[i].Name, cs[i].Value
		}
	}
	return "", gjson.Result{}
}

// IsEmpty reports whether v is absent, null, "", or an empty list or object,
// also as the text of a CSV cell.
func IsEmpty(v gjson.Result) bool {
	switch v.Type {
	case gjson.Null:
		return true
	case gjson.String:
		return v.Str == "" || v.Str == "[]" || v.Str == "{}"
	case gjson.JSON:
		return len(v.Raw) < 2 || strings.TrimSpace(v.Raw[1:len(v.Raw)-1]) == ""
	}
	return false
}

// NameWords splits a name such as "source_URL" or "createdAt" into lower-case words.
func NameWords(name string) (words []string) {
	start, previous := 0, ' '
	for i, r := range name + " " {
		if !unicode.IsLetter(r) || unicode.IsUpper(r) && unicode.IsLower(previous) {
			if unicode.IsLetter(previous) {
				words = append(words, strings.ToLower(name[start:i]))
			}
			start = i
		} else if !unicode.IsLetter(previous) {
			start = i
		}
		previous = r
	}
	return words
}

// A name that starts with one of metadataPrefixes, or ends with one of
// metadataSuffixes, describes an example and is not part of it.
var (
	metadataPrefixes = strings.Fields("meta metadata num n orig original raw unnamed")
	metadataSuffixes = strings.Fields(`id idx index uid uuid key hash ip source src origin dataset subset split fold
		url uri link path file filename repo license author annotator creator contributor owner user username model generator provider
		category categories subcategory topic subject domain tag type kind task class intent skill difficulty level quality
		lang language locale country state region timestamp date time datetime year at created updated version
		score rating rank count length tokens size meta metadata info stats usage config configs params settings
		comment note remark title name flag identifier header moderation reason status fingerprint signature logprobs annotation`)
)

// IsMetadata reports whether a column or a message field of this name is
// ordinary metadata, whose loss needs no warning.
func IsMetadata(name string) bool {
	words := NameWords(name)
	if len(words) == 0 || name[0] == '_' {
		return true
	}
	last := words[len(words)-1]
	return name == "tool_choice" || slices.Contains(metadataPrefixes, words[0]) ||
		slices.Contains(metadataSuffixes, last) || slices.Contains(metadataSuffixes, strings.TrimSuffix(last, "s"))
}

// IsMedia reports whether a column or a message field of this name holds images, audio or video.
func IsMedia(name string) bool {
	words, media := NameWords(name), []string{"image", "img", "audio", "video"}
	if len(words) == 0 {
		return false
	}
	last := strings.TrimSuffix(words[len(words)-1], "s")
	return slices.Contains(media, last) || slices.Contains(media, words[0]) && slices.Contains([]string{"url", "path", "file"}, last)
}
