package data

import (
	"context"
	"sync"

	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
)

// scansAhead bounds the video files that are scanned before a pass reaches their rows.
const scansAhead = 4 * videofile.Ahead

// scanAhead scans the videos of one data file in parallel, since a pass reads its rows in order. It reads
// those rows a second time, and changes no result.
type scanAhead struct {
	cancel  context.CancelFunc
	working sync.WaitGroup
	moved   chan struct{} // signals a change of reached

	mu      sync.Mutex
	order   map[string]int // of the paths that have been found
	reached int            // by the pass
}

func (p *pass) startScanAhead(f *file) *scanAhead {
	ctx, cancel := context.WithCancel(p.ctx)
	a := &scanAhead{cancel: cancel, moved: make(chan struct{}, 1), order: map[string]int{}}
	s, files := p.settings, p.images.files
	s.Path = []string{f.path}
	a.working.Go(func() {
		s.eachImage(ctx, func(root imageref.Root, source imageref.Source) {
			if !source.IsVideoFile {
				return
			}
			if path, err := root.Resolve(source.Name); err == nil && a.admit(ctx, path) {
				a.working.Go(func() { _, _ = files.scan(ctx, path) }) // the pass reports any error
			}
		})
	})
	return a
}

// admit waits until the pass is near a path. It returns false if the path is not new, or ctx has ended.
func (a *scanAhead) admit(ctx context.Context, path string) bool {
	for ctx.Err() == nil {
		a.mu.Lock()
		_, known := a.order[path]
		isNear := len(a.order) < a.reached+scansAhead
		if !known && isNear {
			a.order[path] = len(a.order)
		}
		a.mu.Unlock()
		if known || isNear {
			return !known
		}
		select {
		case <-a.moved:
		case <-ctx.Done():
		}
	}
	return false
}

// reach notes that the pass needs the scan of a path. a may be nil.
func (a *scanAhead) reach(path string) {
	if a == nil {
		return
	}
	a.mu.Lock()
	a.reached = max(a.reached, a.order[path])
	a.mu.Unlock()
	select {
	case a.moved <- struct{}{}:
	default:
	}
}

// stop cancels the remaining scans, and waits for them. a may be nil.
func (a *scanAhead) stop() {
	if a != nil {
		a.cancel()
		a.working.Wait()
	}
}
