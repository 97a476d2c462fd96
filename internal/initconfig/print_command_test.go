package initconfig

import (
	"strings"
	"testing"
)

func TestCommandCommentHasNoCredentials(t *testing.T) {
	const secret = "s3cr3t-Value-0123"
	got := commandComment([]string{
		"init", "run.yaml", "--instruction", "Sort.\rmodel: x\nNow.", "--set", "train.sample.tokens=64", "--data", "https://me:" + secret + "@example.com/a",
		"--", "WANDB_API_KEY=" + secret, "python", "train.py", "--hub_token", secret, "--hf-token=" + secret, "trainer.password=" + secret, "--max_new_tokens", "9",
	})
	if strings.Contains(got, secret) || strings.Contains(got, "\r") || strings.Count(got, "\n") != strings.Count(got, "#") {
		t.Errorf("got %q", got)
	}
	for _, part := range []string{"gofsdp init run.yaml --instruction 'Sort.", "train.sample.tokens=64", "--max_new_tokens 9"} {
		if !strings.Contains(got, part) {
			t.Errorf("%q lacks %q", got, part)
		}
	}
}
