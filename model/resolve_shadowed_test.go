package model

import (
	"os"
	"strings"
	"testing"
)

func TestBuiltinNameBesideWeightsIsAmbiguous(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.Mkdir("tiny", 0o777); err != nil {
		t.Fatal(err)
	}
	if _, err := Resolve("tiny"); err != nil {
		t.Errorf("beside a folder without weights: %v", err)
	}
	if err := os.WriteFile("tiny/model.safetensors", make([]byte, 1024), 0o666); err != nil {
		t.Fatal(err)
	}
	if _, err := Resolve("tiny"); err == nil || !strings.Contains(err.Error(), "write ./tiny") {
		t.Errorf("got %v", err)
	}
}
