package hub

import (
	"os"
	"path/filepath"
	"testing"
)

func TestFetchTemplateDownloadsOnlyTemplateFiles(t *testing.T) {
	f := newFixture(t)
	dir, err := FetchTemplate(t.Context(), demo, nil)
	f.must(err)
	if entries, _ := os.ReadDir(dir); len(entries) != 1 || entries[0].Name() != "chat_template.jinja" {
		t.Errorf("the snapshot has %v", entries)
	}
	requests := f.requests.Load()
	if again, err := FetchTemplate(t.Context(), demo, nil); again != dir || err != nil || f.requests.Load() != requests {
		t.Errorf("second call: %s, %v after %d more requests", again, err, f.requests.Load()-requests)
	}
	// The partial snapshot must not pass for the model.
	f.must(f.fetch())
	if !complete(f.repo, f.commit, true) {
		t.Error("the model is incomplete")
	}
}

func TestAccessTokenPrecedence(t *testing.T) {
	f := newFixture(t)
	home := t.TempDir()
	t.Setenv("HOME", home)
	f.must(os.WriteFile(filepath.Join(os.Getenv("HF_HOME"), "token"), []byte("login"), 0o600))
	f.must(os.WriteFile(filepath.Join(home, "secret"), []byte("mounted\r\n"), 0o600))
	for _, c := range []struct{ token, path, want string }{
		{"", "", "login"},
		{"", filepath.Join(home, "secret"), "mounted"},
		{"", "~/secret", "mounted"},
		{" ", "$HOME/secret", "mounted"},
		{"", filepath.Join(home, "missing"), ""},
		{"variable", "~/secret", "variable"},
	} {
		t.Setenv("HF_TOKEN", c.token)
		t.Setenv("HF_TOKEN_PATH", c.path)
		if got := accessToken(); got != c.want {
			t.Errorf("HF_TOKEN=%q HF_TOKEN_PATH=%q: got %q, want %q", c.token, c.path, got, c.want)
		}
	}
}
