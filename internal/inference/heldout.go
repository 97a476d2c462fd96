package inference

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/history"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/internal/trained"
	"github.com/gofsdp/gofsdp/model"
)

// prepareHeldOut is eval --held-out. It splits the data of the model's run again, and scores all of the held-out rows.
func (j Job) prepareHeldOut(ctx context.Context, in trained.Input, sendReply func(Output) error) (Work, error) {
	w, err := j.heldOutWork(ctx, in)
	if err != nil {
		return Work{}, err
	} else if g := j.Model.GRPO; g.HasTools() || len(g.Rewards) > 0 {
		return j.prepareHeldOutRewards(ctx, in, w, sendReply)
	}
	load := func(input *passInput, cfg model.Config) (*task.Task, error) {
		return loadHeldOut(ctx, in, w, input, cfg)
	}
	return j.taskWork(func(replies io.Writer, deliver func(*record.Task)) (*Pass, error) {
		return j.Model.prepareTask(w.Train.Task, replies, j.report, deliver, load)
	})
}

// prepareHeldOutRewards scores the held-out prompts of a GRPO run with the code that the flags name.
func (j Job) prepareHeldOutRewards(ctx context.Context, in trained.Input, w train.Work, sendReply func(Output) error) (Work, error) {
	own, used := &j.Model.GRPO, w.Train.GRPO
	if !w.Train.UsesRewards() || own.HasTools() != used.HasTools() || own.HasEnvironment() != used.HasEnvironment() {
		return Work{}, exit.User(errors.New("--held-out: rewards and tools need the rows of a GRPO run; name tools, an environment " +
			"or an episode function if and only if the run had them, or name the files to evaluate"))
	}
	in.GRPO, in.Task = own, &w.Train.Task
	in.FollowEpisodes()
	in.Task.MaxNewTokens = cmp.Or(j.Config.Train.Task.MaxNewTokens, used.MaxCompletionLength)
	j.Model.heldOut = func(input *passInput, cfg model.Config) ([]*data.Prompt, data.Settings, error) {
		d, err := openHeldOut(ctx, in, &w, input, cfg)
		if err != nil {
			return nil, w.Data, err
		} else if len(d.Prompts.HeldOut) == 0 {
			return nil, w.Data, errors.New("--held-out: the run held out no row; name the files to evaluate")
		}
		return d.Prompts.HeldOut, w.Data, nil
	}
	return j.prepareRewards(ctx, in, sendReply)
}

// heldOutOnServer is eval --held-out with the replies of a server.
func (j Job) heldOutOnServer(
	ctx context.Context, in trained.Input, server Server, replies io.Writer, log func(string, ...any),
) (*record.Task, error) {
	w, err := j.heldOutWork(ctx, in)
	if err != nil {
		return nil, err
	}
	w.Train.Task.ForServer = true
	input, err := j.Model.inputWithoutWeights()
	if err != nil {
		return nil, exit.User(err)
	}
	t, err := loadHeldOut(ctx, in, w, input, input.src.Config)
	if input.dataset != nil {
		defer input.dataset.Close() // only read
	}
	if err != nil {
		return nil, exit.User(err)
	}
	return server.check(ctx, t, w.Train.Task, input.tok, input.images, replies, log)
}

// heldOutWork returns the settings of the model's run, with local paths.
func (j Job) heldOutWork(ctx context.Context, in trained.Input) (train.Work, error) {
	if in.Trained.Run == nil {
		return train.Work{}, exit.User(fmt.Errorf(
			"--held-out: %q is neither a run directory nor its model or adapter; name one, or the files to evaluate", j.Config.Model))
	}
	w := train.Work{Data: in.Trained.Run.Data, Train: in.Trained.Run.Train}
	w.Train.Task = heldOutSettings(w.Train.Task, j.Config.Train.Task, in)
	if h := in.Trained.Data.History; h != nil {
		w.History.HeldOut = history.Of(h.Keys)
		if err := j.checkMissingHistory(h.Missing); err != nil {
			return w, err
		}
	}
	// The model's files have the tokenizer and the chat template of training, and replay only adds training rows.
	w.Data.Tokenizer, w.Data.ChatTemplate = data.TokenizerModel, ""
	w.Data.Replay, w.Data.ReplayPrompts = 0, nil
	w.Data.CacheDir = j.Rows.CacheDir
	w.Data.OwnFiles = in.Trained.Data.Files
	ctx = fetch.WithoutNewObjects(ctx, strings.TrimSuffix(in.Trained.ConfigFile, "config.yaml"), w.Data, w.Train.Task.Path)
	if err := fetch.Data(ctx, &w.Data, &w.Train.Task.Path, j.Log); err != nil {
		return w, exit.User(unreadableRunData(in, err))
	}
	return w, nil
}

func unreadableRunData(in trained.Input, err error) error {
	return fmt.Errorf("--held-out reads the data that %q names, with relative paths from this directory: %w", in.Trained.ConfigFile, err)
}

// openHeldOut splits the run's data again. It sets input.dataset, which the caller closes also after an error.
func openHeldOut(ctx context.Context, in trained.Input, w *train.Work, input *passInput, cfg model.Config) (*data.Data, error) {
	w.Data = input.settings(w.Data)
	w.Data.MinKept = 0 // the run has decided which rows to use
	d, err := w.OpenData(ctx, cfg, input.tok, nil)
	if err != nil {
		return nil, unreadableRunData(in, err)
	}
	input.dataset, input.images = d, d.Images
	now := d.HeldOut.Tokens()
	if d.Prompts != nil {
		now = grpo.PromptTokens(d.Prompts.HeldOut)
	}
	was := in.Trained.Data
	if tokens, known := was.HeldOutTokens.Get(); known && tokens != now || was.HeldOutDigest != "" && was.HeldOutDigest != d.HeldOutDigest() {
		return nil, errors.New("--held-out: the run's data has changed, so the rows that are held out now may have been trained on; " +
			"restore the files, or name files of new rows with --task")
	}
	return d, nil
}

// loadHeldOut returns the task of the rows that w holds out. See openHeldOut.
func loadHeldOut(ctx context.Context, in trained.Input, w train.Work, input *passInput, cfg model.Config) (*task.Task, error) {
	d, err := openHeldOut(ctx, in, &w, input, cfg)
	if err != nil {
		return nil, err
	}
	t, err := w.WholeHeldOutTask(ctx, d)
	switch stats := d.Stats; {
	case errors.Is(err, task.ErrNoHeldOutRows) && d.Seen().Seen > 0:
		err = errors.New("--held-out: the model was trained on the prompts of all held-out rows; name files of new rows")
	case errors.Is(err, task.ErrNoHeldOutRows):
		err = errors.New("--held-out: the run held out no row with a prompt and an answer; name the files to evaluate")
	case w.Train.Task.MinAccuracy > 0 && 100*stats.LeakedTask > stats.TaskRows && !in.Rows.Allows(data.AllowLeakedRows):
		err = fmt.Errorf("--min-accuracy: the run has trained on the prompts of %d of its %d held-out rows; name files of new rows", stats.LeakedTask, stats.TaskRows)
	}
	return t, err
}

// heldOutSettings returns the run's way to score a reply, with the flags of eval on top.
func heldOutSettings(run, flags task.Settings, in trained.Input) task.Settings {
	run.Limit, run.Batch, run.MinAccuracy = flags.Limit, flags.Batch, flags.MinAccuracy
	run.MaxNewTokens = cmp.Or(flags.MaxNewTokens, run.MaxNewTokens)
	run.Think = run.Think || flags.Think
	run.Aliases = run.Aliases || flags.Aliases
	if in.IsExplicit("train.task.answer_marker") || flags.AnswerPattern != "" {
		run.AnswerMarker, run.AnswerPattern = flags.AnswerMarker, flags.AnswerPattern
	}
	return run
}
