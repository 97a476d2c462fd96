package rules

import (
	"regexp"
	"strings"
	"testing"
)

// A command that opens data by itself can pack it differently from the run.
func TestDataIsOpenedThroughOpenData(t *testing.T) {
	direct := regexp.MustCompile(`\b(data\.(Open|Prepare|PrepareHeldOut)|ForRecurrentModel|ForPrompts)\(`)
	err := walk([]string{".go"}, func(name string, text []byte) error {
		if name == "internal/train/data_open.go" || strings.HasPrefix(name, "internal/data/") || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		for _, call := range direct.FindAllSubmatch(text, -1) {
			if name != "internal/train/grpo.go" || string(call[1]) != "ForPrompts" { // OpenData applies the objective's row layout
				t.Errorf("%s calls %s; use train.Work.OpenData", name, call[1])
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
