package collective

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/device"
)

// Bind implements Comm.
func (t *TCP) Bind(op Op) ([]device.Op, error) {
	signature, err := validate(op, t.Rank(), t.Size())
	if err != nil {
		return nil, err
	}
	b := t.newBinding(op, signature)
	if err := t.matchSignatures(op, b.signature); err != nil {
		return nil, err
	}
	return b.steps()
}

// newBinding starts binding op and assigns it the next bind ID. All ranks bind in the same order,
// so their IDs match.
func (t *TCP) newBinding(op Op, signature string) *tcpBinding {
	kind, _ := op.collective()
	b := &tcpBinding{comm: t, op: op, id: t.nextBindID, kind: byte(slices.Index(kinds, kind)), signature: signature}
	t.nextBindID++
	return b
}

// matchSignatures sends this rank's signature for op to all peers, and checks that each of them
// bound the same collective.
func (t *TCP) matchSignatures(op Op, mine string) error {
	began := time.Now()
	for _, p := range t.peers {
		if p == nil {
			continue
		}
		if err := p.sendControl(msgBind, []byte(mine), t.controlTimeout()); err != nil {
			t.connectionLost(p, err)
			return t.failureOf(op, began)
		}
	}
	timeout, cancel := context.WithTimeout(context.Background(), t.settings.Deadline)
	defer cancel()
	var mismatch error
	for i, p := range t.peers {
		if p == nil {
			continue
		}
		theirs, ok := p.awaitSignature(t.failed, timeout.Done())
		if !ok {
			t.failWithoutSignature(i)
			return t.failureOf(op, began)
		}
		if string(theirs) != mine && mismatch == nil {
			mismatch = t.newError(op, began, nil, mismatchError(p.name, string(theirs), mine))
		}
	}
	return mismatch
}

// awaitSignature returns the peer's next signature, or false if the peer leaves or a channel is closed
// first. A signature that has arrived always wins, because a peer that found a mismatch leaves at once.
func (p *tcpPeer) awaitSignature(failed, timeout <-chan struct{}) (signature []byte, ok bool) {
	select {
	case signature = <-p.signatures:
		return signature, true
	case <-p.left:
	case <-failed:
	case <-timeout:
	}
	select {
	case signature = <-p.signatures:
		return signature, true
	default:
		return nil, false
	}
}

// failWithoutSignature fails the group, unless it has failed already, because peer i left or timed out.
func (t *TCP) failWithoutSignature(i int) {
	select {
	case <-t.peers[i].left:
		t.fail([]int{t.peers[i].name}, fmt.Errorf("%v has left the group", t.peers[i]))
	default:
		var missing []int
		for _, q := range t.peers[i:] {
			if q != nil && len(q.signatures) == 0 {
				missing = append(missing, q.name)
			}
		}
		t.fail(missing, fmt.Errorf("rank %d stopped waiting for peers: %w", t.globalRank(t.settings.Rank), ErrDeadline))
	}
}

// tcpBinding builds the device operations of one collective over TCP.
type tcpBinding struct {
	comm      *TCP
	op        Op
	id        uint32
	kind      byte
	signature string // describes the collective; equal on all ranks
	sends     *latch // counts the sends since the last flush; nil if there are none
	nextPart  uint32
}
