package derive

import (
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/config"
)

// checkUnused rejects the keys that a new run's objective would ignore. It is not a part of config.Config.Check,
// because earlier releases accepted them, and their runs must still load and resume.
func checkUnused(cfg config.Config) error {
	if !cfg.Train.UsesPairs() || cfg.Train.Infers() {
		return nil
	}
	var errs []error
	reject := func(isSet bool, key string) {
		if isSet {
			errs = append(errs, fmt.Errorf("%s: has no effect, because train.objective: dpo trains no plain text; remove the key", key))
		}
	}
	reject(cfg.Data.WholeRows, "data.whole_rows")
	reject(cfg.Data.TextKey != "" && cfg.Data.TextKey != "text", "data.text_key")
	return errors.Join(errs...)
}
