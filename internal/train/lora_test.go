package train

import (
	"strings"
	"testing"
)

func TestLoRATargetOfAnotherFamilyIsRejected(t *testing.T) {
	s := Settings{LoRA: LoRA{Rank: 4, Targets: []string{"q_proj", "in_proj_qkv"}}}
	if _, err := s.ResolveModel("tiny"); err == nil || !strings.Contains(err.Error(), "this model has no in_proj_qkv; choose among q_proj, k_proj") {
		t.Errorf("got %v", err)
	}
}
