package mlflow

import (
	"context"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/progress"
)

const (
	syncInterval   = 5 * time.Second
	connectTimeout = 20 * time.Second
	attempts       = 3
	retryPause     = 500 * time.Millisecond
)

// Upload copies the run in a directory or at an s3:// URI, and returns its page in MLflow.
// Uploading it again adds only what is missing.
func Upload(ctx context.Context, location string) (page string, err error) {
	c, err := newClient(ctx)
	if err != nil {
		return "", err
	}
	return (&Tracker{client: c}).Finish(ctx, location)
}

// Tracker follows a run directory in the background. The directory is its queue: it holds
// one batch in memory, training never waits for it, and an outage loses nothing.
type Tracker struct {
	uploader
	warnf  func(format string, args ...any)
	warned bool
	stop   context.CancelFunc
	done   chan struct{} // nil until Follow
}

// Connect checks the server and the credentials. For a run that has already trained, an
// outage is only a warning.
func Connect(ctx context.Context, resumed bool, warnf func(format string, args ...any)) (*Tracker, error) {
	c, err := newClient(ctx)
	if err != nil {
		return nil, err
	}
	t := &Tracker{client: c, warnf: warnf}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	err = progress.Retry(ctx, retryPause, again, func() error { return t.connect(ctx) })
	if resumed && transient(err) {
		t.warnOnce(err)
		return t, nil
	}
	return t, t.explain(err)
}

// Follow starts to upload a local run directory. Later calls do nothing, nor does a nil Tracker.
func (t *Tracker) Follow(dir string) {
	if t == nil || t.done != nil {
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	t.stop, t.done = stop, make(chan struct{})
	go func() {
		defer close(t.done)
		for ctx.Err() == nil {
			if err := progress.Retry(ctx, retryPause, again, func() error { return t.sync(ctx, dir) }); err != nil && ctx.Err() == nil {
				t.warnOnce(err)
			}
			_ = progress.Sleep(ctx, syncInterval)
		}
	}()
}

func (t *Tracker) warnOnce(err error) {
	if !t.warned {
		t.warned = true
		t.warnf("%v; training continues, and its metrics are sent when the server accepts them", t.explain(err))
	}
}

// Stop ends Follow, after which the directory may be removed.
func (t *Tracker) Stop() {
	if t != nil && t.done != nil {
		t.stop()
		<-t.done
	}
}

// Finish uploads the rest of the ended run from its final location, and returns its page
// in MLflow. Call Stop first.
func (t *Tracker) Finish(ctx context.Context, location string) (page string, err error) {
	defer t.http.CloseIdleConnections()
	if err := progress.Retry(ctx, retryPause, again, func() error { return t.sync(ctx, location) }); err != nil {
		return "", t.explain(err)
	}
	return t.page(), nil
}

func again(failures int, err error) bool { return failures < attempts && transient(err) }
