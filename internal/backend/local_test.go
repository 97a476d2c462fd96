package backend

import (
	"strings"
	"testing"
)

func TestDuplicateRunWarning(t *testing.T) {
	for _, c := range []struct {
		env  map[string]string
		want string // up to the first comma
	}{
		{map[string]string{"SLURM_PROCID": "1", "SLURM_STEP_NUM_TASKS": "2"}, "srun started 2 processes"},
		{map[string]string{"SLURM_PROCID": "0", "SLURM_STEP_NUM_TASKS": "1"}, ""},
		{map[string]string{"SLURM_PROCID": "0", "SLURM_NTASKS": "8"}, ""}, // a batch script runs once
		{map[string]string{"TORCHELASTIC_RUN_ID": "none", "WORLD_SIZE": "8"}, "torchrun started 8 processes"},
		{map[string]string{"WORLD_SIZE": "8"}, ""},
	} {
		warning := DuplicateRunWarning(func(name string) string { return c.env[name] })
		if got, _, _ := strings.Cut(warning, ","); got != c.want {
			t.Errorf("%v: %q, want %q", c.env, warning, c.want)
		}
	}
}
