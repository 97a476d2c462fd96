package record

import (
	"fmt"

	"github.com/gofsdp/gofsdp/internal/base/exit"
)

// Task is the result of a task evaluation. Accuracies are fractions of 1.
type Task struct {
	Metric      string `json:"metric"`      // "exact_match" or "multiple_choice"
	Fingerprint string `json:"fingerprint"` // of the tokenized examples
	Examples    int    `json:"examples"`
	Rows        int    `json:"rows,omitempty"` // the examples before a limit has sampled them; 0 in older records
	// MajorityBaseline is the accuracy of always giving the most frequent answer.
	MajorityBaseline float64     `json:"majority_baseline"`
	Before           *TaskScore  `json:"before,omitempty"` // of the initial weights
	Score            TaskScore   `json:"score"`            // of the final weights
	Change           *TaskChange `json:"change,omitempty"`
	MinAccuracy      float64     `json:"min_accuracy,omitempty"`

	DistinctPrompts int `json:"distinct_prompts,omitempty"` // among the examples; 0 in older records
	// TopAnswerShare is the share of the most common expected answer. It is 0 in older records.
	TopAnswerShare float64 `json:"top_answer_share,omitempty"`
	// Copy has the scores of replies that copy their inputs, by metric. It is nil for multiple choice, and in older records.
	Copy map[string]float64 `json:"copy,omitempty"`
	// BaselineReply is the cheap reply with the best headline score. It is empty in older records.
	BaselineReply BaselineReply `json:"baseline_reply,omitempty"`
	// ScorerVersion rises with each correction of the scores of generated replies. It is 0 for multiple choice, and in older records.
	ScorerVersion int `json:"scorer_version,omitempty"`
	// Graded is set if the answers are sentences, lists or measurements, which a good reply need not match exactly.
	Graded *GradedScore `json:"graded,omitempty"`
	// Server is set if a server gave the replies.
	Server *ServerCheck `json:"server,omitempty"`
}

// BaselineReply is a way to reply without a model.
type BaselineReply string

// The values of BaselineReply.
const (
	ConstantReply BaselineReply = "constant"
	CopiedInput   BaselineReply = "copy"
)

// GradedScore is the main score of a task with partial credit. Its intervals are at 95%, by a
// jackknife over the distinct prompts, and are nil if those are too few.
type GradedScore struct {
	Metric   string      `json:"metric"` // such as "chrF" or "item F1"
	Value    float64     `json:"value"`
	Interval *[2]float64 `json:"interval,omitempty"`
	Baseline float64     `json:"baseline"` // of the best constant reply, or of a copy of the input
	Before   *float64    `json:"before,omitempty"`
	// ChangeInterval is that of the paired difference, Value - Before.
	ChangeInterval *[2]float64 `json:"change_interval,omitempty"`
}

// TaskScore is one model's accuracy on a task.
type TaskScore struct {
	Correct  int           `json:"correct"`
	Accuracy float64       `json:"accuracy"`
	Interval [2]float64    `json:"interval"` // 95%, Wilson
	Wrong    []WrongAnswer `json:"wrong"`    // a few, with the most probable reply first
	// Advice names the settings that explain most wrong answers, such as a token limit.
	Advice []string `json:"advice,omitempty"`
	// Intervals are those of the other scores, by name, at 95%. Only the final weights have them.
	Intervals map[string][2]float64 `json:"intervals,omitempty"`
	TaskDetails
}

// TaskChange is the paired difference in accuracy that training made.
type TaskChange struct {
	Difference float64    `json:"difference"`
	Interval   [2]float64 `json:"interval"`  // 95%, Agresti-Min
	Improved   int        `json:"improved"`  // examples that went from wrong to right
	Regressed  int        `json:"regressed"` // and from right to wrong
	// SameReplies is set if training changed no reply.
	SameReplies bool `json:"same_replies,omitempty"`
}

// WrongAnswer is an example that the model failed.
type WrongAnswer struct {
	Where    string `json:"where"` // file and line
	Prompt   string `json:"prompt"`
	Expected string `json:"expected"`
	Got      string `json:"got"`
	// LogProb is that of the whole reply, with its stop token. It is nil with CutOff, and in older records.
	LogProb *float32 `json:"logprob,omitempty"`
	CutOff  bool     `json:"cut_off,omitempty"` // a limit ended the reply
	// Missing and Extra are as in Grade, but shortened.
	Missing []string `json:"missing,omitempty"`
	Extra   []string `json:"extra,omitempty"`
}

// Err returns an error if the check of a server has warnings, or the accuracy is below MinAccuracy. A nil Task passes.
// If there are no saved replies to compare with, a MinAccuracy alone decides.
func (t *Task) Err() error {
	if t != nil && t.Server != nil && len(t.Server.Warnings) > 0 && (t.Server.Against != nil || t.MinAccuracy == 0) {
		return fmt.Errorf("the server does not answer as the model does (%s); follow the warning above, "+
			"or to judge only the score, use --min-accuracy without --against", t.Server.Warnings[0].Cause)
	}
	if t == nil || t.Score.Accuracy >= t.MinAccuracy {
		return nil
	}
	return exit.WithCause(fmt.Errorf("task accuracy %.2f%% (%d of %d) is below the required minimum of %.2f%%",
		100*t.Score.Accuracy, t.Score.Correct, t.Examples, 100*t.MinAccuracy), exit.CauseAccuracy)
}
