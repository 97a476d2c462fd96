package derive

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
)

func TestDefaultDPOKeyNeedsObjective(t *testing.T) {
	file := config.Source{Name: "run.yaml"}
	open := Open{Given: map[string]config.Source{"train.dpo.beta": file}}
	if err := checkUnused(config.Config{}, open); err == nil || !strings.Contains(err.Error(), "train.dpo.beta: has no effect") {
		t.Errorf("without an objective: got %v", err)
	}
	open.Given["train.objective"] = file // as in a file with all defaults
	if err := checkUnused(config.Config{}, open); err != nil {
		t.Errorf("with an objective: got %v", err)
	}
}
