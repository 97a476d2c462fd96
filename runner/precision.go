package runner

import (
	"maps"

	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
)

// resolveTypes replaces auto in the rank's configuration once the device is known, and
// reports the result to the launcher.
func (r *rank) resolveTypes() error {
	var kept map[string]string
	if m := r.spec.Resume; m != nil {
		kept = maps.Clone(m.Settings)
		maps.DeleteFunc(kept, func(key, _ string) bool { return changeAllowed(r.cfg, key) })
	}
	cfg := autoplan.Resolve(*r.cfg, r.choice.GPUs != nil, kept)
	types := autoplan.Types(cfg)
	changed := !maps.Equal(types, autoplan.Types(*r.cfg))
	r.cfg = &cfg
	if !changed {
		return nil
	}
	return r.send(event{Resolved: types})
}

// adoptTypes puts the ranks' choice into config.yaml, the checkpoints and later attempts.
func (c *coordinator) adoptTypes(types map[string]string) {
	s := c.spec
	resolved := autoplan.Resolve(s.Config, false, types)
	s.Config.Train.Precision, s.Config.Scaling.Sharding.ReduceDType = resolved.Train.Precision, resolved.Scaling.Sharding.ReduceDType
	s.YAML = string(autoplan.WriteTypes([]byte(s.YAML), types))
	c.configFile = autoplan.WriteTypes(c.configFile, types)
}
