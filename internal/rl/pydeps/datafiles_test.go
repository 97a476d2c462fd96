package pydeps

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestDataFilesLeaveOutThoseOfTheScript(t *testing.T) {
	const source = `
def reward(completions):
    return score(open("prices.json"))

def write(
    rows,
):
    open("test.jsonl", "w")

def main():
    write([])

    reward([])

if __name__ == "__main__":
    main()
    open("log.txt")
`
	dir := t.TempDir()
	for name, content := range map[string]string{"r.py": source, "prices.json": "", "test.jsonl": "", "log.txt": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got := DataFiles(dir, []string{"r.py:reward"}, []string{"r.py"}); !slices.Equal(got, []string{"prices.json"}) {
		t.Errorf("got %q", got)
	}
}

func TestDataFilesMatchPatterns(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.MkdirAll("code/words", 0o700); err != nil {
		t.Fatal(err)
	}
	const here = "HERE = Path(__file__).parent\n"
	for source, want := range map[string][]string{
		here + `(HERE / "words").glob("*.txt")`: {"code/words/en.txt"},
		here + `HERE / "words" / f"{lang}.txt"`: {"code/words/en.txt"},
		here + `HERE.glob("*.txt")`:             {"code/notes.txt"},
		`glob.glob("code/words/*.txt")`:         {"code/words/en.txt"},
		`sandbox.glob("*.txt")`:                 nil,
		here + `open(f"{folder}/{name}.txt")`:   nil,
	} {
		for name, content := range map[string]string{"code/r.py": source, "code/words/en.txt": "", "code/notes.txt": "", "other.txt": ""} {
			if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got := DataFiles(".", nil, []string{"code/r.py"}); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", source, got, want)
		}
	}
}
