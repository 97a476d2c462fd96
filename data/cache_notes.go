package data

import (
	"context"
	"encoding/json"
	"hash/crc32"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// notes are what tokenizing examples reveals besides the tokens. They are cached
// next to the token file, so that a cache hit reports the same.
type notes struct {
	Format     int
	TokensSum  uint32   // of the token file that they describe
	ReplyKey   [32]byte `json:",omitzero"` // see builder
	StopTokens []int32
	Omitted    omittedParts
	// TemplateStops is false up to v0.10.0, whose StopTokens may have a token that only ends the answers of chats.
	TemplateStops bool
}

const notesFormat = 2

// omittedParts counts the chats of which the template left out a part.
type omittedParts struct {
	Chats int
	Parts map[string]int // chats by the description of a part

	Unprompted int // chats with a reply that follows no generation prompt
}

func (o *omittedParts) add(parts []string) {
	if len(parts) > 0 {
		o.Chats++
	}
	for _, part := range parts {
		o.count(part, 1)
	}
}

func (o *omittedParts) merge(other omittedParts) {
	o.Chats += other.Chats
	o.Unprompted += other.Unprompted
	for _, part := range slices.Sorted(maps.Keys(other.Parts)) {
		o.count(part, other.Parts[part])
	}
}

func (o *omittedParts) count(part string, chats int) {
	if o.Parts == nil {
		o.Parts = map[string]int{}
	}
	if o.Parts[part] > 0 || len(o.Parts) < maxWarnings {
		o.Parts[part] += chats
	}
}

// report warns of each part. total is the number of examples.
func (o omittedParts) report(total int, log func(string, ...any)) {
	for _, part := range slices.Sorted(maps.Keys(o.Parts)) {
		log("warning: the chat template leaves out part of %d of %s: %s; see `gofsdp data inspect`, and if it matters:\n  - set data.chat_template\n  - or change the rows",
			o.Parts[part], text.Count(total, "example"), part)
	}
	if o.Unprompted > 0 {
		log("warning: in %d of %s, a reply is trained after a different prompt than the model will get at inference (`gofsdp data inspect` shows the tokens):\n"+
			"  - check that the rows' chat_template_kwargs match their replies (reasoning needs enable_thinking)\n  - or set data.chat_template", o.Unprompted, text.Count(total, "example"))
	}
}

func (c cache) notesPath(key [32]byte) string {
	return strings.TrimSuffix(c.tokensPath(key), ".tokens") + ".notes"
}

// saveNotes may fail, as in a read-only cache: the next run then collects them again.
func (c cache) saveNotes(b *builder) {
	if b.corpus.examples {
		encoded, _ := json.Marshal(b.notes) // cannot fail
		_ = atomicfile.Write(c.notesPath(b.key), encoded, 0o644)
	}
}

// loadNotes sets b.notes for a cached token file. If they are missing, as for a
// file of an earlier release, it tokenizes the corpus again, and reports whether
// the file holds those tokens.
func (c cache) loadNotes(ctx context.Context, b *builder, t *tokenFile) (current bool, err error) {
	if !t.examples {
		return true, nil
	}
	encoded, err := os.ReadFile(c.notesPath(b.key))
	var saved notes
	if err == nil && json.Unmarshal(encoded, &saved) == nil && saved.Format == notesFormat &&
		saved.TokensSum == t.tokensSum && saved.ReplyKey == b.replyKey && (saved.TemplateStops || saved.StopTokens == nil) {
		b.notes = saved
		return true, nil
	}
	sum, size := crc32.New(castagnoli), 0
	err = b.encodeAll(ctx, func(x *batch) error {
		size += len(x.ids)
		_, err := sum.Write(x.ids)
		return err
	})
	if err != nil {
		return false, err
	}
	sum.Write(make([]byte, -size&7)) // the padding
	if b.notes.TokensSum = sum.Sum32(); b.notes.TokensSum != t.tokensSum {
		return false, nil
	}
	c.saveNotes(b)
	return true, nil
}
