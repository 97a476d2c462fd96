package runner

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/launcher"
)

// laggingLauncher keeps the coordinator from handling events until after the last step.
type laggingLauncher struct {
	*testCluster
	events *sync.Mutex
}

func (l *laggingLauncher) PlaceNodes(ctx context.Context, r launcher.Request) ([]launcher.Placement, error) {
	l.events.Lock()
	return l.testCluster.PlaceNodes(ctx, r)
}

func (l *laggingLauncher) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("step 3/3")) {
		time.AfterFunc(time.Second, l.events.Unlock)
	}
	return len(line), nil
}

func TestExportWaitsForLaggingLauncher(t *testing.T) {
	t.Parallel()
	l := &laggingLauncher{testCluster: newTestCluster(t, "scaling.num_workers=2")}
	c, err := newCoordinator(l.cfg, Options{Placer: l, Stdout: l, Stderr: l})
	must(t, err)
	must(t, c.openStorage(t.Context(), nil))
	l.events = &c.mu
	r, err := c.finish(t.Context(), c.run(t.Context()))
	must(t, err)
	if weightsOf(t, r) == "" {
		t.Error("the exported model is empty")
	}
}
