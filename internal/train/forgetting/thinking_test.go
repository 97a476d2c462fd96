package forgetting

import "testing"

func TestOpensWithReasoning(t *testing.T) {
	const plain, opened, closed = "assistant\n", "assistant\n<think>\n", "assistant\n<think>\n\n</think>\n"
	for _, c := range []struct {
		prompt, start string
		thinks, known bool
	}{
		{plain, "<think>\nOkay", true, true},
		{plain, "<think>\n\n</think>\nParis", false, true},
		{plain, "Paris", false, true},
		{plain, "<think>\n", false, false},
		{plain, "<th", false, false},
		{plain, "", false, false},
		{opened, "Okay", true, true},
		{opened, "\n</think>", false, true},
		{opened, "\n</", false, false},
		{closed, "Okay", false, true},
	} {
		if thinks, known := opensWithReasoning(c.prompt, c.start); thinks != c.thinks || known != c.known {
			t.Errorf("%+v: got %v and %v", c, thinks, known)
		}
	}
}
