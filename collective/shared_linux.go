package collective

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// Shared is a Comm for processes on one host that read each other's memory.
type Shared struct {
	directComm
	own *sharedLink
}

// NewShared joins a shared-memory group without waiting for the other ranks; the first Bind waits.
// It fails if the control file is invalid or another process has already joined as this rank: a
// control file serves one attempt of one group.
//
// A waiting rank blocks in a futex system call, and the Go scheduler can take milliseconds to reuse
// its processor. Set GOMAXPROCS a little higher than the number of streams.
func NewShared(s SharedSettings) (*Shared, error) {
	if err := s.check(); err != nil {
		return nil, err
	}
	c, err := openControl(s.Control, len(s.Peers))
	if err != nil {
		return nil, err
	}
	if !c.ranks[s.Rank].claimed.CompareAndSwap(0, 1) {
		return nil, errors.Join(fmt.Errorf("collective: control file %s: rank %d has already joined", s.Control.Name(), s.Rank), c.close())
	}
	l := &sharedLink{SharedSettings: s, control: c, oversubscribed: len(s.Peers) > runtime.NumCPU(), spinFor: maxSpin}
	return &Shared{directComm{link: l, rank: s.Rank, size: len(s.Peers), names: s.Ranks, timeout: s.Deadline}, l}, nil
}

// Close unmaps the control file. Call Abort first if peers may still be waiting for this rank. No
// bound collective may be queued or running.
func (s *Shared) Close() error {
	s.own.closing.Lock()
	defer s.own.closing.Unlock()
	if s.own.closed {
		return nil
	}
	s.own.closed = true
	return s.own.control.close()
}

// maxSpin is the longest that a barrier spins before it sleeps. Peers usually arrive almost at
// once, and sleeping costs tens of microseconds.
const maxSpin = 20 * time.Microsecond

// sharedLink implements link for one rank, over a control file in shared memory.
type sharedLink struct {
	SharedSettings
	*control
	generation     uint64        // number of barriers that this rank has reached
	oversubscribed bool          // there are more ranks than cores, so spinning would delay peers
	spinFor        time.Duration // how long the next barrier spins before sleeping

	lastProgress atomic.Pointer[time.Time] // when the progress counter last rose

	closing  sync.Mutex // held by abort and Close
	closed   bool
	ownAbort error // this rank's abort reason, if its abort was the first
}

func (l *sharedLink) globalRank(groupRank int) int { return globalRanks(l.Ranks).of(groupRank) }

func (l *sharedLink) barrier() (missing []int, err error) {
	if err := l.abortReason(); err != nil {
		return nil, err
	}
	l.generation++
	// The last rank must see all arrivals. Swap is a full fence also under the race detector, where Store is not.
	l.ranks[l.Rank].arrived.Swap(l.generation)
	// Read the futex word before checking arrivals, so that the last rank's wakeup cannot be missed.
	seen := l.head.wake.Load()
	if all, err := l.allArrived(); err != nil || all {
		l.wakeAll()
		return nil, err
	}
	began := time.Now()
	if !l.oversubscribed {
		for time.Since(began) < l.spinFor && l.head.wake.Load() == seen {
			for range 50 {
				if l.head.wake.Load() != seen {
					break
				}
			}
		}
	}
	for {
		now := l.head.wake.Load()
		all, err := l.allArrived()
		if err != nil {
			return nil, err
		}
		waited := time.Since(began)
		if all {
			// Adapt the spin time: reset it if spinning could have ended this wait, and halve it otherwise.
			l.spinFor /= 2
			if waited < maxSpin {
				l.spinFor = maxSpin
			}
			return nil, nil
		}
		if err := l.abortReason(); err != nil {
			return nil, err
		}
		if last := l.lastProgress.Load(); last != nil {
			waited = min(waited, time.Since(*last))
		}
		if waited >= l.Deadline {
			break
		}
		l.sleep(now, l.Deadline-waited)
	}
	for r := range l.ranks {
		if l.ranks[r].arrived.Load() < l.generation {
			missing = append(missing, r)
		}
	}
	l.abort(fmt.Errorf("rank %d stopped waiting for ranks %v: %w", l.globalRank(l.Rank), globalRanks(l.Ranks).all(missing), ErrDeadline))
	return missing, ErrDeadline
}

func (l *sharedLink) peerProgress() (counter uint64) {
	for r := range l.ranks {
		counter = max(counter, l.ranks[r].progress.Load())
	}
	return counter
}

func (l *sharedLink) announceProgress(counter uint64) {
	l.ranks[l.Rank].progress.Store(counter)
	l.lastProgress.Store(new(time.Now()))
}

// allArrived reports whether all ranks have reached the current barrier. No rank can be more than
// one barrier ahead or behind, so a larger gap means that the control file is corrupted.
func (l *sharedLink) allArrived() (bool, error) {
	all := true
	for r := range l.ranks {
		n := l.ranks[r].arrived.Load()
		if n+1 < l.generation || n > l.generation+1 {
			err := fmt.Errorf("the control file is corrupted: rank %d is recorded at barrier %d, but the current one is %d", l.globalRank(r), n, l.generation)
			l.abort(err)
			return false, err
		}
		all = all && n >= l.generation
	}
	return all, nil
}

func (l *sharedLink) exchange(o publication) (published []publication, missing []int, err error) {
	// On any error, abort the group, because the other ranks would wait for this one.
	defer func() {
		if err != nil {
			l.abort(err)
		}
	}()
	if err := l.publish(o); err != nil {
		return nil, nil, err
	}
	if missing, err := l.barrier(); err != nil {
		return nil, missing, err
	}
	for r := range l.ranks {
		got, err := l.readPublication(r, o)
		if err != nil {
			return nil, nil, fmt.Errorf("buffer published by rank %d: %w", l.globalRank(r), err)
		}
		published = append(published, got)
	}
	// A second barrier keeps ranks from overwriting a publication that a peer is still reading.
	missing, err = l.barrier()
	return published, missing, err
}

// publish writes this rank's signature and tensor offset to its page of the control file.
func (l *sharedLink) publish(o publication) error {
	off := int64(-1)
	if o.data.Len > 0 {
		var ok bool
		if off, ok = l.Window.Offset(o.data.Addr, o.data.Bytes()); !ok {
			return fmt.Errorf("%s: address %#x is outside the device's shared-memory window", o.signature, o.data.Addr)
		}
	}
	if len(o.signature) > len(l.ranks[l.Rank].text) {
		return fmt.Errorf("%.100s...: its description has %d bytes, want at most %d; shorten its name", o.signature, len(o.signature), len(l.ranks[l.Rank].text))
	}
	m := &l.ranks[l.Rank]
	m.off = off
	m.length = uint32(copy(m.text[:], o.signature))
	return nil
}

// readPublication reads rank r's publication. If its signature matches this rank's, the tensor has
// the same type and length, at an address in r's window. Otherwise the tensor is absent.
func (l *sharedLink) readPublication(r int, own publication) (publication, error) {
	if r == l.Rank {
		return own, nil
	}
	m := &l.ranks[r]
	off, length := m.off, m.length
	if uint64(length) > uint64(len(m.text)) {
		return publication{}, fmt.Errorf("the control file is corrupted: a description of %d bytes", length)
	}
	o := publication{signature: string(m.text[:length])}
	if o.signature != own.signature || own.data.Len == 0 {
		return o, nil
	}
	o.data = own.data
	if off%own.data.Type.Size() != 0 {
		return o, fmt.Errorf("the control file is corrupted: %s at misaligned offset %d", own.data.Type, off)
	}
	addr, err := l.Peers[r].At(off, own.data.Bytes())
	o.data.Addr = addr
	return o, err
}

func (l *sharedLink) abort(reason error) {
	l.closing.Lock()
	defer l.closing.Unlock()
	if !l.closed && l.head.recordAbort(l.globalRank(l.Rank), reason) {
		l.ownAbort = reason
		l.wakeAll()
	}
}

// abortReason returns why the group was aborted, or nil if it was not.
func (l *sharedLink) abortReason() error {
	if !l.head.aborted() {
		return nil
	}
	l.closing.Lock()
	defer l.closing.Unlock()
	if l.ownAbort != nil {
		return l.ownAbort
	}
	return l.head.reason()
}
