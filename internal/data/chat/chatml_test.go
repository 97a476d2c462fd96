package chat

import "testing"

// The JSON is part of the row's hash, so it must stay that of earlier releases.
func TestParseTurnEscapesInvalidUTF8(t *testing.T) {
	m := parseTurn("assistant\n<think>\na<\xe4\xb8\uFFFDé\n</think>\n\nYes<|im_end|>\n")
	want := `"a\u003c\ufffd\ufffd` + "\uFFFDé\""
	if len(m.Extra) != 1 || m.Extra[0].JSON != want {
		t.Errorf("got %+q, want %+q", m.Extra, want)
	}
}
