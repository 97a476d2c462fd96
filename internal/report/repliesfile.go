package report

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// isRepliesFile reports whether a location names a file, which is then one of eval --replies.
func isRepliesFile(location string) bool {
	if store.IsURI(location) {
		return strings.HasSuffix(location, ".jsonl")
	}
	info, err := os.Stat(location)
	return err == nil && !info.IsDir()
}

// IsRepliesFile reports whether r describes a file of eval --replies, which has only a task.
func (r *Report) IsRepliesFile() bool { return r.run.fileScore != nil }

// savedReply is a line of eval --replies, also with --server or --reward.
type savedReply struct {
	record.ScoredReply
	Correct *bool    `json:"correct"`
	Reward  *float64 `json:"reward"`
	Error   string   `json:"error"`
}

// readRepliesFile returns a run that has only the task of a file.
func readRepliesFile(ctx context.Context, location string) (*run, error) {
	content, err := store.ReadFile(ctx, location)
	if err != nil {
		return nil, err
	}
	lines, err := record.ParseLines[savedReply](textfile.Decode(content))
	if err != nil {
		return nil, fmt.Errorf("%w; name a run directory, or a file that gofsdp eval --replies has written", err)
	}
	r := &run{name: filepath.Base(location), Outcome: record.OutcomeOf(0, "")}
	var summary *record.RepliesSummary
	hasRewards := slices.ContainsFunc(lines, func(line savedReply) bool { return line.Reward != nil })
	for _, line := range lines {
		reply := line.ScoredReply
		summary, reply.Summary = cmp.Or(summary, reply.Summary), nil
		switch {
		case line.Reward != nil:
			reply.Score, reply.Answer = *line.Reward, reply.Reply
		case line.Correct == nil || hasRewards: // the request or the environment failed
			continue
		default:
			reply.Correct = *line.Correct
		}
		r.taskRows = append(r.taskRows, TaskRow{ScoredReply: reply})
	}
	if r.taskRows == nil {
		return nil, errors.New("it has no scored reply; write it with gofsdp eval --task --replies")
	}
	if n := len(lines) - len(r.taskRows); n > 0 {
		r.addProblem(r.name, fmt.Errorf("%d of %s got no score", n, text.Count(len(lines), "row")))
	}
	r.Task = &record.Task{Examples: len(r.taskRows), Fingerprint: record.Hash(content), ScorerVersion: score.Version}
	r.scoreFile(summary, hasRewards)
	r.sortTaskRows()
	return r, nil
}

// scoreFile takes the score that eval has printed. If the file lacks that or has been edited, the rows give an accuracy or a mean reward.
func (r *run) scoreFile(s *record.RepliesSummary, hasRewards bool) {
	rows, correct := len(r.taskRows), 0
	var scores []float64
	for _, row := range r.taskRows {
		scores = append(scores, row.Score)
		if row.Correct {
			correct++
		}
	}
	r.Task.Score = record.TaskScore{Correct: correct, Accuracy: float64(correct) / float64(rows), Interval: stats.Wilson(correct, rows)}
	h := &score.Headline{Metric: score.Accuracy, Value: r.Task.Score.Accuracy, Interval: &r.Task.Score.Interval, On: text.Count(rows, "example")}
	switch {
	case hasRewards:
		mean, interval := stats.MeanInterval(scores)
		h.Metric, h.Value, h.Interval = score.MeanReward, mean, nil
		if rows > 1 {
			h.Interval = &interval
		}
	case s != nil && s.Examples == rows && s.Correct == correct:
		h.Metric, h.Value, h.Interval = s.Metric, s.Value, s.Interval
		h.Baseline, h.BaselineReply = &s.Baseline, s.BaselineReply
		r.Task.ScorerVersion = s.ScorerVersion
	default:
		for i := range r.taskRows {
			r.taskRows[i].Score = map[bool]float64{true: 1}[r.taskRows[i].Correct]
		}
	}
	r.fileScore = h
}

// headline returns the score of a run or a file, or nil.
func (r *run) headline() *score.Headline { return cmp.Or(r.fileScore, score.HeadlineOf(&r.Run)) }
