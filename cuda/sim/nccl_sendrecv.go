//go:build sim && cgo && linux

package sim

import (
	"cmp"
	"slices"
)

// transfers collects the ncclSend and ncclRecv calls of a group.
type transfers struct {
	comm         *comm
	stream       *stream
	sends, recvs map[int]*collectiveBuffers // by peer
}

// connectTask is the barrier at which ranks make their point-to-point connections.
var connectTask = task{Call: "point-to-point connection", Type: ncclInt32, Root: -1}

var errUnsupportedTransfers = deny(NCCLInvalidUsage, "ncclSend and ncclRecv are simulated only in a group that pairs each send to rank r+k with a receive from rank r-k of the same count and type, on one stream and communicator, and has no other calls")

// addTransfer adds a send or receive to the group. b is nil outside a group.
func (b *batch) addTransfer(c *comm, s *stream, call *collectiveBuffers) error {
	if b == nil {
		return errUnsupportedTransfers
	}
	if b.transfers == nil {
		b.transfers = &transfers{c, s, map[int]*collectiveBuffers{}, map[int]*collectiveBuffers{}}
	}
	byPeer := b.transfers.sends
	if call.Call == "ncclRecv" {
		byPeer = b.transfers.recvs
	}
	if b.transfers.comm != c || b.transfers.stream != s || byPeer[call.Root] != nil {
		b.err = cmp.Or(b.err, errUnsupportedTransfers)
		return errUnsupportedTransfers
	}
	byPeer[call.Root] = call
	return nil
}

// launchTransfers enqueues the group's sends and receives. In round k, each rank sends to the rank k places
// after it and receives from the rank k places before it. An all-to-all has every round, and a shift one.
func (b *batch) launchTransfers() error {
	a, c := b.transfers, b.transfers.comm
	if len(b.calls) > 0 {
		return errUnsupportedTransfers
	}
	var rounds []*collectiveBuffers
	for k := range c.ranks {
		send, recv := a.sends[(c.rank+k)%c.ranks], a.recvs[(c.rank-k+c.ranks)%c.ranks]
		if send == nil && recv == nil {
			continue
		}
		if send == nil || recv == nil || send.Count != recv.Count || send.Type != recv.Type {
			return errUnsupportedTransfers
		}
		rounds = append(rounds, &collectiveBuffers{task{"ncclRecv", send.Count, send.Type, k, send.NoData}, send.send, recv.recv})
	}
	return c.proceed(func() error {
		if err := c.connectPeers(rounds); err != nil {
			return err
		}
		for _, round := range rounds {
			if err := c.submit(a.stream, round.Call, round); err != nil {
				return err
			}
		}
		return nil
	})
}

// connectPeers makes the rounds' point-to-point connections on first use, which needs all ranks' hosts. Until
// they exist, it blocks on a blocking communicator, and otherwise returns errInProgress.
func (c *comm) connectPeers(rounds []*collectiveBuffers) error {
	known := len(c.distances)
	for _, round := range rounds {
		if !slices.Contains(c.distances, round.Root) {
			c.distances = append(c.distances, round.Root)
		}
	}
	if len(c.distances) > known {
		connected, earlier := make(chan struct{}), c.tail
		c.connected = connected
		go func() {
			defer close(connected)
			<-earlier                                                  // the hub matches tasks in order
			_ = c.runCollective(&collectiveBuffers{task: connectTask}) // only a task with buffers can fail
		}()
	}
	if c.blocking {
		c.ctx.wait(c.connected)
	} else if !isDone(c.connected) {
		return errInProgress
	}
	return nil
}
