package data

import (
	"context"
	"encoding/json"
	"hash/crc32"
	"os"
	"strings"

	"github.com/gofsdp/gofsdp/internal/atomicfile"
)

// notes are what tokenizing examples reveals besides the tokens. They are cached
// next to the token file, so that a cache hit reports the same.
type notes struct {
	Format     int
	TokensSum  uint32 // of the token file that they describe
	StopTokens []int32
}

const notesFormat = 1

func (c cache) notesPath(key [32]byte) string {
	return strings.TrimSuffix(c.tokensPath(key), ".tokens") + ".notes"
}

// saveNotes may fail, as in a read-only cache: the next run then collects them again.
func (c cache) saveNotes(b *builder) {
	if b.corpus.examples {
		text, _ := json.Marshal(b.notes) // cannot fail
		_ = atomicfile.Write(c.notesPath(b.key), text, 0o644)
	}
}

// loadNotes sets b.notes for a cached token file. If they are missing, as for a
// file of an earlier release, it tokenizes the corpus again, and reports whether
// the file holds those tokens.
func (c cache) loadNotes(ctx context.Context, b *builder, t *tokenFile) (current bool, err error) {
	if !t.examples {
		return true, nil
	}
	text, err := os.ReadFile(c.notesPath(b.key))
	if err == nil && json.Unmarshal(text, &b.notes) == nil && b.notes.Format == notesFormat && b.notes.TokensSum == t.tokensSum {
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
