package nvlibs

import "testing"

func TestParseAndBefore(t *testing.T) {
	const compiler = "\nGCC version:  gcc version 12.2.0\n"
	for _, c := range []struct {
		text, release string
		before580     bool
	}{
		{"NVRM version: NVIDIA UNIX x86_64 Kernel Module  535.161.08  Tue Mar  5 22:42:15 UTC 2024" + compiler, "535.161.08", true},
		{"NVRM version: NVIDIA UNIX Open Kernel Module for x86_64  580.65.06  Release Build" + compiler, "580.65.06", false},
		{"NVRM version: x86_64\n", "", false},
		{"", "", false},
	} {
		if got := ParseRelease(c.text); got != c.release || ReleaseBefore(got, 580) != c.before580 {
			t.Errorf("%q: got release %q, before R580: %v", c.text, got, ReleaseBefore(got, 580))
		}
	}
}
