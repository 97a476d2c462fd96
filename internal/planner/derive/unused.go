package derive

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
)

// checkUnused rejects the keys that a new run would ignore. It is not a part of config.Config.Check,
// because earlier releases accepted them, and their runs must still load and resume.
func checkUnused(cfg config.Config, open Open) error {
	if cfg.Train.Infers() {
		return nil
	}
	if task := cfg.Train.Task; task.MinAccuracy > 0 && !task.Enabled() && !slices.Contains(open.Defaults, "train.task.held_out") {
		return errors.New("train.task.min_accuracy: has no effect without a task; set train.task.path, or train.task.held_out to true")
	}
	var errs []error
	reject := func(isSet bool, key, reason string) {
		if isSet {
			errs = append(errs, fmt.Errorf("%s: has no effect%s remove the key", key, reason))
		}
	}
	t, d := cfg.Train, cfg.Data
	reject(t.DecaySteps > 0 && t.Schedule != "wsd", "train.decay_steps", " unless train.schedule is wsd; set that, or")
	reject(t.MinLR > 0 && t.Schedule == "constant", "train.min_lr", ", because train.schedule is constant; change that, or")
	reject(t.GRPO.KLEstimator != "" && t.GRPO.KLEstimator != "ratio_k3" && t.GRPO.Beta == 0,
		"train.grpo.kl_estimator", ", because train.grpo.beta is 0; raise that, or")
	if _, chosen := open.Given["train.objective"]; !chosen && !open.Complete { // even a default value shows that DPO was meant
		for _, key := range slices.Sorted(maps.Keys(open.Given)) {
			reject(strings.HasPrefix(key, "train.dpo."), key, ", because train.objective is sft; set that to dpo, or")
		}
	}
	const noPlainText = ", because train.objective: dpo trains no plain text;"
	reject(t.UsesPairs() && d.WholeRows, "data.whole_rows", noPlainText)
	reject(t.UsesPairs() && d.TextKey != "" && d.TextKey != "text", "data.text_key", noPlainText)
	return errors.Join(errs...)
}
