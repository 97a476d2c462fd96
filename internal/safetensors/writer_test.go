package safetensors

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestEntriesThatCannotBeWrittenAreRefusedAllAtOnce(t *testing.T) {
	_, err := Header([]Entry{
		{"twice", U8, nil},
		{"twice", U8, nil},
		{metadataKey, U8, nil},
		{"bad\xff", U8, nil},
		{"typeless", 0, nil},
		{"negative", U8, []int64{-1}},
		{"great", F32, []int64{1 << 62}},
	}, map[string]string{"k": "\xff"})
	for _, want := range []string{`"twice": given twice`, metadataKey, `bad\xff`, `"typeless": no such dtype`, "negative extent -1", `"great"`, `metadata "k"`} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error does not say %q:\n%v", want, err)
		}
	}
}

func TestAFileWithoutTensorsIsWrittenAndRead(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.safetensors")
	write(t, path)
	f, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if len(f.Names()) != 0 {
		t.Errorf("names %q", f.Names())
	}
}
