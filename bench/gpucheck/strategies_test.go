package gpucheck

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
)

func TestEngineCasesCoverEveryStrategyAndAreDocumented(t *testing.T) {
	manual, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	covered := map[fsdp.Strategy]bool{}
	for i, e := range engineCases {
		covered[e.strategy] = true
		if item := fmt.Sprintf("\n%d. %v\n", i+1, e); !strings.Contains(strings.ReplaceAll(string(manual), "`", ""), item) {
			t.Errorf("README.md does not list %q", item)
		}
	}
	for _, s := range append(fsdp.Strategies(), fsdp.Pipeline) {
		if !covered[s] {
			t.Errorf("no case has strategy %s", s)
		}
	}
}
