package recipe_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/initconfig"
)

func writeNotebook(t *testing.T, path string, sources ...string) {
	var cells []object
	for _, source := range sources {
		cells = append(cells, object{"cell_type": "code", "source": source})
	}
	writeFile(t, path, toJSON(object{"cells": cells}))
}

// runNotebook runs cells that need no library, and returns their output and init's error.
func runNotebook(t *testing.T, cells ...string) (output, failure string) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	writeNotebook(t, "cells.ipynb", cells...)
	var printed strings.Builder
	_, err := importCommand(t, "cells.ipynb", initconfig.Options{Recipe: initconfig.RecipeOptions{Output: &printed}})
	return printed.String(), fmt.Sprint(err)
}

// IPython 8.12 prints the same, besides the output of its magics and shell commands.
func TestNotebookRunsAsInIPython(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFile(t, "my files/near.py", "value = 'near'\n")
	writeFile(t, "my files/settings.py", "import sys, near\nrate, seen = sys.argv[1:], 'name' in globals()\nsys.exit(0)\n")
	writeFile(t, "shared.py", "name += '!'\n")
	writeNotebook(t, "other.ipynb", "%time other = name")
	t.Setenv("HOME", t.TempDir())
	var cells []string
	var want strings.Builder
	for _, c := range [][2]string{
		{"from __future__ import annotations\nimport asyncio, os\nname, rows = 'v2', [1, 2, 3]", ""},
		{"def typed(x: Unknown): pass", ""},
		{"%time rows = rows[:2]\nn = %time len(rows)\nif n:\n    %time rows.append(\\\n9)\nprint(n, rows)", "2 [1, 2, 9]"},
		{"\n%%time\n%time n += 1\nprint(n)", "3"},
		{"%%capture log\n!pip list\nn += 1", ""},
		{"log.show()\nprint(n)", "4"},
		{"!pip list\ntext = '''a\n!!! b\n%d c\nx = !d\ne?\f\n'''\nprint(repr(text))", `'a\n!!! b\n%d c\nx = !d\ne?\x0c\n'`},
		{"!echo it's (\nn = 7\nprint((n\n%n), (n\n!= 1), 'a = !b', n \\\n%n)  # why?\n# x = !y", "0 True a = !b 0"},
		{"%env A=$name\n%env B {rows[:1]}{name!r}\n%set_env C = $$name\nprint(*map(os.getenv, 'ABC'))", "v2 [1]'v2' $name"},
		{"%env A=$name:$missing\n%env B='$name' c=d\na = %env A\nprint(a, os.getenv('B'))", "$name:$missing '$name' c=d"},
		{"def f(local):\n    %env A={local}\nf(5)\nget_ipython().run_line_magic('env', 'B=6')\nprint(*map(os.getenv, 'AB'))", "5 6"},
		{"%run 'my files/settings' --lr $n\n%run -i shared.py\n%run other.ipynb\nprint(rate, seen, other)", "['--lr', '7'] False v2!"},
		{"%%writefile {n}.txt\n!a $n", ""},
		{"%%writefile -a 7.txt\nb\n", ""},
		{"print(open('7.txt').read().split())", "['!a', '$n', 'b']"},
		{"start = %pwd\nd = 'my files'\n%cd {d}\n%cd -\n%cd -q \"my files\"\nprint(os.path.relpath('.', start))", "my files"},
		{"%%writefile moved.py\nprint('imported')", ""},
		{"import moved\n%cd ~\nprint(os.path.samefile('.', os.environ['HOME']))", "imported\nTrue"},
		{"cd $start", ""},
		{"pip install trl\n", ""},
		{"  os.getcwd?\n  ??os\n  %matplotlib inline\n  print(os.getcwd() == start)", "True"},
		{"task = asyncio.sleep(0, 'awaited')\nprint(await task)", "awaited"},
		{"gpu = !nvidia-smi\nunused = !touch shell\nprint('failed' in '\\n'.join(gpu))", "False"},
	} {
		cells = append(cells, c[0])
		if c[1] != "" {
			want.WriteString(c[1] + "\n")
		}
	}
	output, failure := runNotebook(t, cells...)
	if output != want.String() || !strings.Contains(failure, "it ended without calling") || strings.Contains(failure, "cannot carry") {
		t.Errorf("got the error %q and the output\n%s\nwant\n%s", failure, output, &want)
	}
	if _, err := os.Stat("shell"); err == nil {
		t.Error("a shell line ran")
	}
}

func TestNotebookNamesSkippedCommands(t *testing.T) {
	t.Chdir(t.TempDir())
	const count = "print(len(differences))\ndifferences.clear()"
	cells, want := []string{"from gofsdp_script.session import differences"}, ""
	commands := map[string]int{
		"!pip install -q 'trl<2; python_version>\"3\"' peft>=0.1 2>&1 | tail -1  # quiet; fast": 0,
		"!sudo apt-get update > /dev/null && python -m pip install trl":                         0,
		"%%bash\npip install \\\n  trl\nnvidia-smi":                                             0,
		"%pip install trl": 0,

		"!pip install -q trl && python prepare.py": 1,
		"!ls; python prepare.py":                   1,
		"!echo \"$(python prepare.py)\"":           1,
		"!time python prepare.py":                  1,
		"!cat a.jsonl | tee b.jsonl":               1,
		"%cat a.jsonl > b.jsonl":                   1,
		"%%bash\nls\npython prepare.py":            1,
		"get_ipython().system('unzip rows.zip')":   1,
		"rm rows.jsonl":                            1,
	}
	for command, notes := range commands {
		cells = append(cells, command, fmt.Sprintf("print(%q, end=' ')\n%s", command, count))
		want += fmt.Sprintln(command, notes)
	}
	if output, _ := runNotebook(t, cells...); output != want {
		t.Errorf("got\n%s\nwant\n%s", output, want)
	}
}

func TestNotebookRefusalsNameTheirLines(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, c := range []struct{ cells, want []string }{
		{
			[]string{"!pip install \\\n  trl\n%store -r rate\n%timeit rows.pop()\n%run -m settings", "%%prun\nrate = 1", "%cd missing"},
			[]string{
				"cells.ipynb[1]:3: magic: init does not run %store", "[1]:4: magic: init does not run %timeit", "[1]:5: magic:",
				"[2]:1: magic: init does not run %%prun", "[3]:1: magic: %cd finds no folder missing",
			},
		},
		{[]string{"files = !ls data", "\nrows = list(files)"}, []string{"[2]:2: shell: init does not have the output of cells.ipynb[1]:1"}},
	} {
		_, failure := runNotebook(t, c.cells...)
		for _, want := range c.want {
			if !strings.Contains(failure, want) {
				t.Errorf("want %q, got: %s", want, failure)
			}
		}
	}
}
