package data

import (
	"context"
	"hash/crc32"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// AnswerCounts counts the answers of a dataset's first rows.
type AnswerCounts struct {
	Rows      int
	byHash    map[uint32]int
	isPartial bool
}

// CountAnswers skips the files and rows that it cannot read.
func (s Settings) CountAnswers(ctx context.Context) AnswerCounts {
	const maxRows = 20_000 // of each source
	counts := AnswerCounts{byHash: map[uint32]int{}}
	for _, source := range s.Datasets() {
		source.BadRows, source.ChatTemplate = skipBadRows, ""
		c, err := newCorpus(ctx, source.ForImages("", 0).forEvaluation(), nil, nil)
		if err != nil {
			return AnswerCounts{}
		}
		c.ExpectQuestions(true)
		c.onImage = func(imageref.Root, imageref.Source) {}
		left := maxRows
		_ = c.each(ctx, func(d *document) error { // the command reports the errors of its own rows
			if left--; left < 0 {
				counts.isPartial = true
				return errStop
			}
			if d = d.asChat(); d.Kind != rowdecode.PlainText && d.firstAnswer() != "" {
				counts.byHash[crc32.ChecksumIEEE([]byte(strings.ToLower(strings.TrimSpace(d.firstAnswer()))))]++
				counts.Rows++
			}
			return nil
		})
	}
	return counts
}

// ShareIn returns the share of the rows whose answer is in other and not in except, or 0 without rows.
func (a AnswerCounts) ShareIn(other, except AnswerCounts) float64 {
	found := 0
	for answer, n := range a.byHash {
		if other.byHash[answer] > 0 && except.byHash[answer] == 0 {
			found += n
		}
	}
	return float64(found) / float64(max(a.Rows, 1))
}

// AreLabels reports whether a new row of the same task would probably have one of these answers: under a tenth occur only once.
func (a AnswerCounts) AreLabels() bool {
	unique := 0
	for _, n := range a.byHash {
		if n == 1 {
			unique++
		}
	}
	return !a.isPartial && 10*unique < a.Rows
}
