package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/redact"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/internal/trainstate"
	"github.com/gofsdp/gofsdp/train"
)

// checkpoints selects the checkpoint that an attempt loads, and commits those that it saves.
type checkpoints struct {
	storage storage
	cfg     *config.Config
	warnf   warner

	sawDamage bool                  // a rank found damage, so checkpoints are now verified before loading
	shards    map[int][]*savedShard // of the attempt's uncommitted checkpoints, by step
}

// choose begins an attempt. It returns the newest intact checkpoint of own, which is
// sorted newest first, or else of run.checkpoint.resume_from, and sets damaged ones of own aside.
func (k *checkpoints) choose(ctx context.Context, own []string, verifyData bool) (p resumePoint, err error) {
	k.shards = map[int][]*savedShard{}
	candidates, from := own, k.cfg.Run.Checkpoint.ResumeFrom
	switch {
	case len(own) > 0 && from != "":
		k.warnf("ignoring %s: %s has checkpoints of its own", from, store.Join(own[0], ".."))
	case from != "":
		if candidates, err = trainstate.Find(ctx, from); err != nil {
			return p, fmt.Errorf("run.checkpoint.resume_from: %w", err)
		}
	}
	if p, err = k.firstIntact(ctx, candidates, verifyData || k.sawDamage); err != nil {
		return p, err
	}
	var damaged []string
	if len(own) > 0 {
		damaged, p.OwnBytes = own[:slices.Index(own, p.Dir)], int64(len(own))*p.Bytes()
	}
	return p, k.storage.clear(ctx, damaged)
}

func (k *checkpoints) firstIntact(ctx context.Context, dirs []string, verifyData bool) (resumePoint, error) {
	verify := trainstate.VerifyHeaders
	if verifyData {
		verify = trainstate.Verify
	}
	for i, dir := range dirs {
		switch m, err := verify(ctx, dir); {
		case err == nil:
			architecture, err := trainstate.Model(ctx, dir)
			return resumePoint{Manifest: *m, Dir: dir, Model: architecture}, cmp.Or(err, compareSettings(k.cfg, m.Settings, dir))
		case ctx.Err() != nil || errors.Is(err, trainstate.ErrNewerFormat) || store.IsRequestError(err): // not damage
			return resumePoint{}, err
		case i == len(dirs)-1:
			return resumePoint{}, exit.WithCause(fmt.Errorf("no intact checkpoint: %w; restore the file or start a new run", err), exit.CauseCheckpointDamaged)
		default:
			k.warnf("%s; using the previous checkpoint", oneLine(err))
		}
	}
	return resumePoint{}, nil
}

// add records a rank's shard. Once all ranks have reported, it returns their union.
func (k *checkpoints) add(shard *savedShard, ranks int) (whole savedShard, complete bool) {
	others := k.shards[shard.Step]
	if len(others)+1 < ranks {
		k.shards[shard.Step] = append(others, shard)
		return whole, false
	}
	delete(k.shards, shard.Step)
	whole = *shard
	for _, s := range others {
		whole.Files, whole.Error = append(whole.Files, s.Files...), cmp.Or(whole.Error, s.Error)
	}
	return whole, true
}

// commit makes a checkpoint durable, or removes what was staged of it. A stop request does not cancel it.
func (k *checkpoints) commit(dir *runDir, attempt int, whole savedShard, metrics *train.Recorder) error {
	staging := filepath.Join(dir.Path(), trainstate.StagingName(whole.Step, attempt))
	defer os.RemoveAll(staging)
	if whole.Error != "" || metrics == nil {
		return errors.New(cmp.Or(whole.Error, "its metrics are not recorded"))
	}
	if err := metrics.Sync(); err != nil { // a resumed run must find the metrics of all saved steps
		return err
	}
	return k.storage.commit(context.Background(), staging, whole.Manifest)
}

// prune deletes the checkpoints of a run that the settings do not keep.
func (k *checkpoints) prune(run string, onlyNewest bool) {
	keep := k.cfg.Run.Checkpoint
	if onlyNewest {
		keep.NumToKeep, keep.ScoreAttribute = 1, "none"
	}
	if err := trainstate.Prune(context.Background(), run, keep.NumToKeep, keep.ScoreAttribute, keep.ScoreOrder == "max"); err != nil {
		k.warnf("deleting old checkpoints: %s", oneLine(err))
	}
}

// trainingKey matches the keys that decide what a run learns, as opposed to where it
// runs and what it reports.
var trainingKey = regexp.MustCompile(`^(model|scaling\.sharding\.reduce_dtype|data\..*|train\.(steps|epochs|batch|precision|lr|min_lr|schedule|warmup|decay_steps|clip|seed|optimizer\..*))$`)

func trainingSettings(cfg config.Config) map[string]string {
	settings := map[string]string{}
	var walk func(prefix string, tree map[string]any)
	walk = func(prefix string, tree map[string]any) {
		for name, v := range tree {
			if section, ok := v.(map[string]any); ok {
				walk(prefix+name+".", section)
			} else if key := prefix + name; trainingKey.MatchString(key) && key != "data.cache_dir" {
				settings[key] = redact.Text(fmt.Sprint(v))
			}
		}
	}
	walk("", cfg.Tree())
	return settings
}

// compareSettings rejects each key that differs from the saved settings of origin. A key
// that an earlier release did not save had its default.
func compareSettings(cfg *config.Config, saved map[string]string, origin string) error {
	var errs []error
	var defaults config.Config
	config.Bind(&defaults)
	before, now := trainingSettings(defaults), trainingSettings(*cfg)
	maps.Copy(before, saved)
	for _, key := range slices.Sorted(maps.Keys(now)) {
		if was := before[key]; redact.Text(was) != now[key] && !autoplan.KeepsSaved(key, now[key]) && !changeAllowed(cfg, key) {
			errs = append(errs, fmt.Errorf("%s: %q differs from %q in %s; restore it, list it in run.checkpoint.allow_changes, or start a new run", key, now[key], was, origin))
		}
	}
	return errors.Join(errs...)
}
