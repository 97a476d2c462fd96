package runner

import (
	"os"
	"testing"

	"github.com/gofsdp/gofsdp/config"
)

func TestLauncherStopsWhenAnotherRunReplacesItsDirectory(t *testing.T) {
	settings := config.Run{StoragePath: t.TempDir(), Name: "a"}
	create := func() *runDir {
		d, err := createRunDir(settings, "")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(d.release)
		return d
	}
	first := create()
	if err := os.RemoveAll(first.LogsDir()); err != nil || first.checkOwner() != nil {
		t.Errorf("after deleting the logs: %v, %v", err, first.checkOwner())
	}
	if err := os.RemoveAll(first.Path()); err != nil {
		t.Fatal(err)
	}
	if err := create().checkOwner(); err != nil {
		t.Errorf("the new run: %v", err)
	}
	c := coordinator{dir: first}
	if err := c.handle(0, event{}); err == nil {
		t.Error("the old run handled an event")
	}
}
