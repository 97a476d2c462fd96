//go:build sim && cgo && linux

package sim

import "cmp"

// allToAll collects the ncclSend and ncclRecv calls of a group.
type allToAll struct {
	comm         *comm
	stream       *stream
	sends, recvs map[int]*collectiveBuffers // by peer
}

// connectTask is the barrier at which ranks make their point-to-point connections.
var connectTask = task{Call: "point-to-point connection", Type: ncclInt32, Root: -1}

var errNotAllToAll = deny(NCCLInvalidUsage, "ncclSend and ncclRecv are simulated only in a group with one of each per rank, of one count, type, stream and communicator, and no other calls")

// addTransfer adds a send or receive to the group. b is nil outside a group.
func (b *batch) addTransfer(c *comm, s *stream, call *collectiveBuffers) error {
	if b == nil {
		return errNotAllToAll
	}
	if b.allToAll == nil {
		b.allToAll = &allToAll{c, s, map[int]*collectiveBuffers{}, map[int]*collectiveBuffers{}}
	}
	byPeer := b.allToAll.sends
	if call.Call == "ncclRecv" {
		byPeer = b.allToAll.recvs
	}
	if b.allToAll.comm != c || b.allToAll.stream != s || byPeer[call.Root] != nil {
		b.err = cmp.Or(b.err, errNotAllToAll)
		return errNotAllToAll
	}
	byPeer[call.Root] = call
	return nil
}

// launchAllToAll enqueues the group's sends and receives. In round k, each rank sends to the rank k places
// after it and receives from the rank k places before it.
func (b *batch) launchAllToAll() error {
	a, c := b.allToAll, b.allToAll.comm
	if len(b.calls) > 0 || len(a.sends) != c.ranks || len(a.recvs) != c.ranks {
		return errNotAllToAll
	}
	first := a.sends[0]
	rounds := make([]*collectiveBuffers, c.ranks)
	for k := range rounds {
		send, recv := a.sends[(c.rank+k)%c.ranks], a.recvs[(c.rank-k+c.ranks)%c.ranks]
		if send.Count != first.Count || recv.Count != first.Count || send.Type != first.Type || recv.Type != first.Type {
			return errNotAllToAll
		}
		rounds[k] = &collectiveBuffers{task{"ncclRecv", first.Count, first.Type, k, first.NoData}, send.send, recv.recv}
	}
	return c.proceed(func() error {
		if err := c.connectPeers(); err != nil {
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

// connectPeers makes the point-to-point connections on first use, which needs all ranks' hosts. Until they
// exist, it blocks on a blocking communicator, and otherwise returns errInProgress.
func (c *comm) connectPeers() error {
	if c.connected == nil {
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
