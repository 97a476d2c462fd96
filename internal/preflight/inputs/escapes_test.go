package inputs

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
)

func TestCheck(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("system.txt", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for assignment, want := range map[string]string{
		`data.template.prompt=Sort:\n{{ prompt }}`:          `for a line break, write --set $'data.template.prompt=one\ntwo'`,
		`data.system=Be brief.\nnever guess`:                `data.system: \n is used as typed`,
		`data.sources.0.template.text={{ a }}\t{{ b }}`:     `data.sources.0.template.text: \t is used as typed, a backslash and the letter t; for a tab`,
		`train.task.prompt={{ q }}\nAnswer:`:                "train.task.prompt:",
		"data.template.prompt=Sort:\n{{ prompt }}":          "",
		`data.template.prompt={{ options | join('\n') }}`:   "",
		`data.system=Write \nabla, \neq, \text{} or \times`: "",
		"data.system=prompts/math.txt":                      `write --set data.system="$(cat prompts/math.txt)"`,
		"data.system=system.txt":                            "rename the file",
		"data.system=Answer from notes.txt":                 "",
		`data.system=Escape it as \\n`:                      "",
	} {
		var cfg config.Config
		config.Bind(&cfg).Set(assignment)
		var got string
		if err := CheckEscapes(cfg, func(format string, args ...any) { got += fmt.Sprintf(format, args...) }); err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", assignment, got, want)
		}
	}
}
