package runner

import (
	"os"
	"path/filepath"
	"testing"
)

func TestSettingsDigestCoversConfigAndStopTokens(t *testing.T) {
	dir := t.TempDir()
	for name, changes := range map[string]bool{"config.json": true, "generation_config.json": true, "README.md": false} {
		before := settingsDigest(dir)
		if err := os.WriteFile(filepath.Join(dir, name), []byte("{}"), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := settingsDigest(dir) != before; got != changes {
			t.Errorf("%s changed the digest: %v, want %v", name, got, changes)
		}
	}
}
