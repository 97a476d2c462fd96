package reward

import (
	"fmt"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestScriptThatTrainsOnImportIsRejected(t *testing.T) {
	testtier.Long(t)
	const (
		head = "from trl import GRPOTrainer\nclass Game: pass\n"
		main = "def main():\n    t = GRPOTrainer()\n    t.train()\n"
	)
	enterProject(t, nil)
	for script, want := range map[string]string{
		"t = GRPOTrainer(\n)\nresult = t.train()":                 "in line 5; put .* under if __name__",
		"with open('log'):\n    GRPOTrainer().train(resume=True)": "in line 4",
		main + "main()": "in line 6",
		main + "if __name__ == '__main__':\n    main()":            "<nil>",
		"model = load()\nmodel.train()\n'''\ntrainer.train()\n'''": "<nil>",
	} {
		writeFiles(t, map[string]string{"s.py": head + script})
		wantError(t, fmt.Errorf("%v", CheckSource(".", "s.py:Game")), want)
	}
}

func TestStarImportMayDefineAnyName(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFiles(t, map[string]string{"w/pkg/__init__.py": "from .c import *"})
	check(t, CheckSource("w", "pkg/__init__.py:from_star_import"))
}
