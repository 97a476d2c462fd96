package collective

import (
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
	timeout := time.NewTimer(t.settings.Deadline)
	defer timeout.Stop()
	var mismatch error
	for i, p := range t.peers {
		if p == nil {
			continue
		}
		var theirs []byte
		select {
		case theirs = <-p.signatures: // prefer a signature that has already arrived to a later failure
		default:
			select {
			case theirs = <-p.signatures:
			case <-t.failed:
				return t.failureOf(op, began)
			case <-p.left:
				t.fail([]int{p.name}, fmt.Errorf("%v has left the group", p))
				return t.failureOf(op, began)
			case <-timeout.C:
				var missing []int
				for _, q := range t.peers[i:] {
					if q != nil && len(q.signatures) == 0 {
						missing = append(missing, q.name)
					}
				}
				t.fail(missing, fmt.Errorf("rank %d stopped waiting for peers: %w", t.globalRank(t.settings.Rank), ErrDeadline))
				return t.failureOf(op, began)
			}
		}
		if string(theirs) != mine && mismatch == nil {
			mismatch = t.newError(op, began, nil, mismatchError(p.name, string(theirs), mine))
		}
	}
	return mismatch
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
