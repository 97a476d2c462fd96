package train

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/train/drift"
	"github.com/gofsdp/gofsdp/internal/train/preference"
)

func TestObjectiveTableMatchesSetting(t *testing.T) {
	var names []string
	for _, o := range objectives {
		names = append(names, o.name)
		if o.score.name == "" || o.size == nil || o.advise == nil || o.columns == nil || o.start == nil {
			t.Fatalf("%s lacks a required field", o.name)
		}
		if missing := missingColumns(o.columns(Settings{}), stepColumns); len(missing) > 0 {
			t.Errorf("%s lacks the columns %v, so its runs could not resume", o.name, missing)
		}
	}
	field, _ := reflect.TypeFor[Settings]().FieldByName("Objective")
	if allowed := strings.Split(field.Tag.Get("enum"), ","); !slices.Equal(names, allowed) || names[0] != field.Tag.Get("default") {
		t.Errorf("the table has %v, but train.objective allows %v, with the default %s", names, allowed, field.Tag.Get("default"))
	}
}

func TestDriftRemedyNamesTheObjectivesKey(t *testing.T) {
	for want, s := range map[drift.Training]Settings{
		{Known: true, Supervised: true}:       {},
		{Known: true, Key: "train.dpo.beta"}:  {Objective: objectiveDPO},
		{Known: true}:                         {Objective: objectiveDPO, DPO: DPO{LossType: preference.ORPO}},
		{Known: true, Key: "train.grpo.beta"}: {Objective: objectiveGRPO},
	} {
		if got := s.DriftTraining(); got != want {
			t.Errorf("%s %s: got %+v, want %+v", s.Objective, s.DPO.LossType, got, want)
		}
	}
}

func TestEvaluatesExport(t *testing.T) {
	for name, c := range map[string]struct {
		settings Settings
		want     bool
	}{
		"rounded":         {Settings{Objective: objectiveGRPO, Export: "bf16"}, true},
		"merged":          {Settings{Objective: objectiveGRPO, Export: "bf16", LoRA: LoRA{Rank: 4, Merge: true}}, true},
		"not rounded":     {Settings{Objective: objectiveGRPO, Export: "f32"}, false},
		"not merged":      {Settings{Objective: objectiveGRPO, Export: "bf16", LoRA: LoRA{Rank: 4}}, false},
		"merged with NF4": {Settings{Objective: objectiveGRPO, Export: "bf16", LoRA: LoRA{Rank: 4, Merge: true, Base: peft.NF4}}, false},
		"supervised":      {Settings{Export: "bf16"}, false},
	} {
		if got := c.settings.EvaluatesExport(); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
