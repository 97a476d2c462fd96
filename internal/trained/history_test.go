package trained

import (
	"os"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data/history"
)

func TestUnreadableHistoryIsAnError(t *testing.T) {
	t.Chdir(t.TempDir())
	m := Model{Run: new(config.Config), ConfigFile: configFile}
	if h, err := m.History(t.Context()); err != nil || !h.Missing {
		t.Errorf("without the file: got %+v and error %v", h, err)
	}
	if err := os.Mkdir(history.File, 0o700); err != nil {
		t.Fatal(err)
	}
	if h, err := m.History(t.Context()); err == nil {
		t.Errorf("got %+v, want an error", h)
	}
}
