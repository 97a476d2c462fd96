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
