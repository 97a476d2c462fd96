package collective

import (
	"encoding/binary"
	"sync"
	"time"
)

// A slow transfer also delays ranks that see none of its bytes: the sender, once
// the data is in its socket buffer, and any rank that waits for the receiver in
// any group. So the receiver advances a progress counter, ranks forward the
// highest value they know, and each increase restarts their timeouts. When data
// stops moving the counter converges, so a hang still times out.

// progressInterval is how often a rank checks for progress and forwards it.
func progressInterval(timeout time.Duration) time.Duration {
	return min(max(timeout/20, time.Millisecond), time.Second)
}

// progressPeers exchanges the progress counter with the other ranks of a group.
type progressPeers interface {
	// peerProgress returns the highest counter that a peer has announced.
	peerProgress() uint64
	// announceProgress sends the counter and restarts this rank's timeouts.
	announceProgress(counter uint64)
}

// ExtendTimeouts restarts the timeouts of the collectives in flight, because a peer is known to be computing.
func (g *Groups) ExtendTimeouts() {
	g.relayOnce.Do(g.startRelay)
	g.extended.Store(true)
}

func (g *Groups) runRelay(node *Node, timeout time.Duration) {
	done := make(chan struct{})
	g.stopRelay = sync.OnceFunc(func() { close(done) })
	g.relay.Go(func() { g.relayProgress(done, node, timeout) })
}

// relayProgress periodically forwards the highest progress counter to all of this rank's groups,
// until done is closed.
func (g *Groups) relayProgress(done <-chan struct{}, node *Node, timeout time.Duration) {
	var groups []progressPeers
	for _, c := range node.Comms {
		if c != nil {
			groups = append(groups, c.link.(progressPeers))
		}
	}
	for _, c := range g.tcpComms {
		groups = append(groups, c)
	}
	ticker := time.NewTicker(progressInterval(timeout))
	defer ticker.Stop()
	for counter := uint64(0); ; {
		select {
		case <-done:
			return
		case <-ticker.C:
		}
		announced := counter
		for _, group := range groups {
			counter = max(counter, group.peerProgress())
		}
		for _, c := range g.tcpComms {
			if c.receiving() {
				counter++
			}
		}
		if g.extended.Swap(false) {
			counter++
		}
		if counter > announced {
			for _, group := range groups {
				group.announceProgress(counter)
			}
		}
	}
}

// receiving reports whether a partly received frame has made progress since the last call.
func (t *TCP) receiving() (advanced bool) {
	for _, p := range t.peers {
		if p == nil {
			continue
		}
		for _, l := range p.links {
			advanced = l.advanced.Swap(false) || advanced
		}
	}
	return advanced
}

func (t *TCP) peerProgress() (counter uint64) {
	for _, p := range t.peers {
		if p != nil {
			counter = max(counter, p.progress.Load())
		}
	}
	return counter
}

func (t *TCP) announceProgress(counter uint64) {
	for _, p := range t.peers {
		if p != nil {
			p.noteProgress()
			// Ignore the error: readControl reports a broken connection.
			_ = p.sendControl(msgProgress, binary.LittleEndian.AppendUint64(nil, counter), t.controlTimeout())
		}
	}
}
