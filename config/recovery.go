package config

import (
	"fmt"
	"strconv"
	"time"
)

// Checkpoint controls saving and resuming. The retention keys have Ray Train's names.
type Checkpoint struct {
	Every          string `yaml:"every" default:"auto" accepts:"integer" help:"Checkpoint interval: a number of steps, a duration such as 10m, or off. auto follows the cost of a save: about 4m for adapters and 30m for large models. It turns off with a warning if the disk is too small. Unless it is off, Ctrl-C and SIGTERM also save one."`
	NumToKeep      int    `yaml:"num_to_keep" default:"2" min:"0" help:"Number of checkpoints to keep; 0 keeps all."`
	ScoreAttribute string `yaml:"checkpoint_score_attribute" default:"none" enum:"none,loss,eval_loss" help:"Keep the best checkpoints by this metric, plus the newest; none keeps the most recent."`
	ScoreOrder     string `yaml:"checkpoint_score_order" default:"min" enum:"min,max" help:"Whether the lowest or the highest score is best."`
	ResumeFrom     string `yaml:"resume_from" input:"checkpoint" default:"" help:"Checkpoint or run directory, local or s3://, to start from if this run has no checkpoint of its own."`
	AllowChanges   string `yaml:"allow_changes" default:"" help:"Comma-separated keys that may differ from the checkpoint's, such as train.lr,train.steps."`
	Final          string `yaml:"final" default:"always" enum:"always,auto,never" help:"Whether a finished run saves its last step, which is needed only to train it for longer. auto saves it, unless deploy run would delete it with the cluster."`
}

// Failure controls automatic recovery.
type Failure struct {
	MaxFailures int `yaml:"max_failures" default:"0" min:"-1" help:"Number of restarts from the last checkpoint after a lost process, node or link, or a hang. The count starts again at each checkpoint of a later step. 0 means none, and -1 no limit."`
}

// Interval returns Every as steps or as a duration. Both are zero if it is off or invalid.
// For auto it returns the interval of a large model; a run adapts that to the cost of its saves.
func (c Checkpoint) Interval() (steps int, period time.Duration) {
	if c.Every == "auto" {
		return 0, 30 * time.Minute
	}
	steps, _ = strconv.Atoi(c.Every)
	period, _ = time.ParseDuration(c.Every)
	return max(steps, 0), max(period, 0)
}

// Check validates the interval.
func (c Checkpoint) Check() []error {
	if steps, period := c.Interval(); steps == 0 && period == 0 && c.Every != "off" {
		return []error{fmt.Errorf("run.checkpoint.every: %q is not an interval; use a number of steps, a duration such as 10m, auto or off", c.Every)}
	}
	return nil
}
