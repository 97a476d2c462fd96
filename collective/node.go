package collective

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/device"
)

// NodeFiles creates the shared-memory files of the node that rank is on: one window per local rank,
// then one control file for each group with several ranks on the node. Every local rank inherits
// all the files, in this order, and passes them to OpenNode. The files serve one attempt, so
// restarted ranks need new ones. The caller closes them after starting the ranks. If ranks share no
// memory, there are no files.
func (w World) NodeFiles(rank int) (files []*os.File, err error) {
	defer func() {
		if err != nil {
			err = errors.Join(err, closeFiles(files))
			files = nil
		}
	}()
	if err := w.Check(); err != nil || w.Sharing == 1 {
		return nil, err
	}
	for r := range w.Sharing {
		f, err := device.NewWindowFile(fmt.Sprintf("gofsdp-rank-%d", rank/w.Sharing*w.Sharing+r))
		if err != nil {
			return files, err
		}
		files = append(files, f)
	}
	for _, g := range w.Groups {
		localRanks := w.localMembers(g, rank)
		if localRanks == nil {
			continue
		}
		f, err := NewControl(len(localRanks))
		if err != nil {
			return files, err
		}
		files = append(files, f)
	}
	return files, nil
}

// Node is a rank's handle on the shared memory of its node.
type Node struct {
	Window *device.Window // backs the rank's device memory; nil if ranks share no memory
	// Comms holds this rank's communicator for the node-local part of each group. An entry is nil
	// unless that part contains this rank and at least one other.
	Comms []*Shared

	views []*device.View
	files []*os.File
}

// OpenNode opens the shared memory of a rank's node. files must come from NodeFiles for the same
// world and node. The Node takes ownership of them, and they are closed if OpenNode fails. deadline
// is the timeout of every wait.
func (w World) OpenNode(rank int, files []*os.File, deadline time.Duration) (n *Node, err error) {
	n = &Node{files: files, Comms: make([]*Shared, len(w.Groups))}
	defer func() {
		if err != nil {
			err = errors.Join(err, n.Close())
			n = nil
		}
	}()
	if err := w.Check(); err != nil {
		return n, err
	}
	windows, controls := 0, 0
	if w.Sharing > 1 {
		windows = w.Sharing
	}
	for _, g := range w.Groups {
		if w.localMembers(g, rank) != nil {
			controls++
		}
	}
	if rank < 0 || rank >= w.Ranks || len(files) != windows+controls {
		return n, fmt.Errorf("collective: rank %d of %d with %d files, want %d windows and %d control files", rank, w.Ranks, len(files), windows, controls)
	}
	n.views = make([]*device.View, windows)
	for r, f := range files[:windows] {
		if r == rank%w.Sharing {
			n.Window, err = device.NewWindow(f)
		} else {
			n.views[r], err = device.NewView(f)
		}
		if err != nil {
			return n, err
		}
	}
	files = files[windows:]
	for i, g := range w.Groups {
		localRanks := w.localMembers(g, rank)
		if localRanks == nil {
			continue
		}
		control := files[0]
		files = files[1:]
		groupRank := slices.Index(localRanks, rank%w.Sharing)
		if groupRank < 0 {
			continue
		}
		set := SharedSettings{Rank: groupRank, Control: control, Window: n.Window, Deadline: deadline}
		for _, at := range localRanks {
			set.Peers = append(set.Peers, n.views[at])
			set.Ranks = append(set.Ranks, rank/w.Sharing*w.Sharing+at)
		}
		if n.Comms[i], err = NewShared(set); err != nil {
			return n, err
		}
	}
	return n, nil
}

// Close closes the node's communicators and files. Close the rank's device first.
func (n *Node) Close() error {
	var errs []error
	for _, c := range n.Comms {
		if c != nil {
			errs = append(errs, c.Close())
		}
	}
	for _, v := range n.views {
		if v != nil {
			errs = append(errs, v.Close())
		}
	}
	return errors.Join(append(errs, closeFiles(n.files))...)
}

func closeFiles(files []*os.File) error {
	var errs []error
	for _, f := range files {
		errs = append(errs, f.Close())
	}
	return errors.Join(errs...)
}
