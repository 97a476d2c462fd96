package store

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
)

// Errors of a lease.
var (
	ErrLeaseHeld = errors.New("locked")
	ErrLeaseLost = exit.WithCause(errors.New("the lock was taken over or deleted"), exit.CauseLockLost)
)

// RunLockFile is the launcher's lock in a run directory.
const RunLockFile = "logs/launcher.lock"

// renewalsPerTTL is how often the holder renews a lease within its lifetime.
const renewalsPerTTL = 6

// Lease is a lock on S3 that expires unless it is renewed. Every change is a conditional
// write, and no decision compares the clocks of two machines. An expired lease stays with
// its holder until another process takes it, so an outage alone does not end it.
type Lease struct {
	uri     string
	stop    context.CancelFunc
	renewer sync.WaitGroup
	onLost  func()

	mu    sync.Mutex
	state leaseState
}

type leaseState struct {
	ID       string        `json:"id"`
	Holder   string        `json:"holder"`
	TTL      time.Duration `json:"ttl_ns"`
	Renewals int           `json:"renewals"` // makes every renewal change the ETag

	etag string
	age  time.Duration // a lower bound, by the server's clock
}

// LeaseOptions configure Acquire.
type LeaseOptions struct {
	TTL time.Duration
	// OnWait is called before waiting for another lease to expire. If it is nil, Acquire
	// takes only a lock that does not exist.
	OnWait func(holder string, left time.Duration)
	// OnLost is called when a renewal finds that the lease is lost.
	OnLost func()
}

// readLease returns the zero state if there is no lock. An unparsable one has expired.
func readLease(ctx context.Context, uri string) (s leaseState, _ error) {
	content, out, err := readObject(ctx, uri)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	} else if err != nil {
		return s, err
	}
	_ = json.Unmarshal(content, &s)
	s.etag = aws.ToString(out.ETag)
	if now, ok := awsmiddleware.GetServerTime(out.ResultMetadata); ok && out.LastModified != nil {
		s.age = max(now.Sub(*out.LastModified)-time.Second, 0) // both have whole seconds
	}
	return s, nil
}

// Acquire takes the lock at uri and renews it until Release. It waits for a dead holder's
// lease to expire, and returns ErrLeaseHeld as soon as it sees a live holder renew.
func Acquire(ctx context.Context, uri string, o LeaseOptions) (*Lease, error) {
	host, _ := os.Hostname() // only for messages
	l := &Lease{
		uri:    uri,
		onLost: o.OnLost,
		state:  leaseState{ID: rand.Text(), Holder: fmt.Sprintf("process %d on %s", os.Getpid(), host), TTL: o.TTL},
	}
	var err error
	if o.OnWait != nil {
		if l.state.etag, err = awaitExpiry(ctx, uri, o.OnWait); err != nil {
			return nil, err
		}
	}
	if err := l.write(ctx); errors.Is(err, ErrConflict) {
		return nil, ErrLeaseHeld
	} else if err != nil {
		return nil, err
	}
	ctx, l.stop = context.WithCancel(context.WithoutCancel(ctx))
	l.renewer.Go(func() {
		for progress.Sleep(ctx, o.TTL/renewalsPerTTL) == nil {
			request, cancel := context.WithTimeout(ctx, o.TTL/2) // one hung request must not cost the lease
			_ = l.Renew(request)
			cancel()
		}
	})
	return l, nil
}

// CheckUnheld returns ErrLeaseHeld if Acquire would, without taking the lock.
func CheckUnheld(ctx context.Context, uri string, onWait func(holder string, left time.Duration)) error {
	_, err := awaitExpiry(ctx, uri, onWait)
	return err
}

// awaitExpiry returns the ETag of the expired lock, or "" once there is none.
func awaitExpiry(ctx context.Context, uri string, onWait func(string, time.Duration)) (etag string, _ error) {
	first, err := readLease(ctx, uri)
	left := first.TTL - first.age
	if err != nil || left <= 0 {
		return first.etag, err
	}
	onWait(first.Holder, left)
	for expiry := time.Now().Add(left); time.Now().Before(expiry); {
		if err := progress.Sleep(ctx, min(first.TTL/renewalsPerTTL, time.Second)); err != nil {
			return "", err
		}
		switch now, err := readLease(ctx, uri); {
		case err != nil || now.etag == "":
			return "", err
		case now.etag != first.etag:
			return "", fmt.Errorf("%w by %s", ErrLeaseHeld, now.Holder)
		}
	}
	return first.etag, nil
}

func (l *Lease) write(ctx context.Context) error {
	l.state.Renewals++
	content, _ := json.Marshal(l.state) // cannot fail
	etag, err := Put(ctx, l.uri, IfMatch(l.state.etag), content)
	if err == nil {
		l.state.etag = etag
	}
	return err
}

// Renew extends the lease. Success proves that nobody else has held it since Acquire.
func (l *Lease) Renew(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.write(ctx); !errors.Is(err, ErrConflict) {
		return err
	}
	now, err := readLease(ctx, l.uri)
	if err != nil {
		return err
	}
	if now.ID != l.state.ID {
		l.onLost()
		return fmt.Errorf("%s: %w", l.uri, ErrLeaseLost)
	}
	l.state.etag = now.etag // an earlier renewal succeeded without a response
	return l.write(ctx)
}

// ID identifies the lease to CheckLease. It is not a secret.
func (l *Lease) ID() string { return l.state.ID }

// CheckLease returns ErrLeaseLost unless the lock at uri belongs to the lease with this ID.
func CheckLease(ctx context.Context, uri, id string) error {
	now, err := readLease(ctx, uri)
	if err == nil && now.ID != id {
		err = fmt.Errorf("%s: %w", uri, ErrLeaseLost)
	}
	return err
}

// Release deletes the lock if this lease still holds it. If that fails, the lease expires.
func (l *Lease) Release() {
	l.stop()
	l.renewer.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
	defer cancel()
	if l.Renew(ctx) == nil {
		_ = Delete(ctx, l.uri)
	}
}
