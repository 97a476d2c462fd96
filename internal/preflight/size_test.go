package preflight

import (
	"testing"
)

func TestParseSize(t *testing.T) {
	for text, want := range map[string]int64{"24GiB": 24 << 30, "16GB": 16e9, "1.5 MiB": 3 << 19, "1000": 1000, "2b": 2, "3tb": 3e12} {
		if got, err := ParseSize(text); err != nil || got != want {
			t.Errorf("%q is read as %d (%v), want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "GiB", "0", "-1GB", "3 apples", "1.2.3GB", "nan"} {
		if got, err := ParseSize(text); err == nil {
			t.Errorf("%q is read as %d, want an error", text, got)
		}
	}
}
