// Package infer turns the flags of generate and eval into an answer.Job, for one device, for the ranks of
// this machine, or for a RayJob.
package infer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// Console is what a command runs with.
type Console struct {
	Context  context.Context // ends with an interruption
	Out, Err io.Writer
}

func (c Console) notef(format string, args ...any) { fmt.Fprintln(c.Err, text.Safef(format, args...)) }

// byFlags words remedies for those who have flags and no configuration.
var byFlags = strings.NewReplacer("data.cache_dir", "--cache-dir", "data.sequence_length", "--sequence-length", hfcache.FreshHint, "",
	" or extend data.include", "", " by data.include", "", "scaling.device: ", "--device ",
	reward.ToolsKey, "--tool", reward.EnvironmentKey, "--environment", reward.EpisodeKey, "--episode",
	reward.RewardsKey+": is empty", "--reward is missing", reward.RewardsKey, "--reward",
	"a trial call before training", "a trial call")

// FlagError marks err as the user's, and names flags in place of config keys.
func FlagError(err error) error {
	if err == nil || errors.Is(err, context.Canceled) {
		return err
	}
	return exit.User(exit.Reword(err, byFlags.Replace))
}

// InputError is FlagError for files that are named on the command line. After an interruption it returns that.
func (c Console) InputError(err error) error {
	return cmp.Or(c.Context.Err(), exit.User(exit.Reword(err, func(text string) string {
		return byFlags.Replace(strings.TrimPrefix(strings.TrimPrefix(text, "data.path: "), "cannot read: "))
	})))
}

// explain applies InputError to usage errors.
func (c Console) explain(err error) error {
	if exit.Code(c.Context, err) == exit.Usage {
		return c.InputError(err)
	}
	return err
}
