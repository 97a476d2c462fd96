package record

import (
	"errors"
	"os"
	"strings"
	"testing"
)

func TestCompletionsRewindAndSizeLimit(t *testing.T) {
	dir := At(t.TempDir())
	const kept = `{"step":1}` + "\n" + `{"step":2}` + "\n"
	for _, dropped := range []string{"", `{"step":3}` + "\n", `{"step":2,"ro`} {
		if err := os.WriteFile(dir.CompletionsFile(), []byte(kept+dropped), 0o666); err != nil {
			t.Fatal(err)
		}
		c, err := dir.OpenCompletions(2)
		if err != nil {
			t.Fatal(err)
		}
		err = c.Append(CompletionGroup{Step: 3, Prompt: "<think>"})
		c.size = MaxCompletionsBytes - 10
		if err := errors.Join(err, c.Append(CompletionGroup{Step: 4}), c.Close()); err != nil {
			t.Fatal(err)
		}
		content, _ := os.ReadFile(dir.CompletionsFile())
		if added, ok := strings.CutPrefix(string(content), kept); !ok || added != `{"step":3,"row":"","prompt":"<think>","completions":null}`+"\n" {
			t.Errorf("after %q, the file has %.200q", dropped, content)
		}
	}
}
