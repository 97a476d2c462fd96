package runner

import (
	"fmt"
	"os"
	"slices"

	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/backend/doctor"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/planner/fallback"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
)

// registration is what a rank tells its peers about its node.
type registration struct {
	backend.Machine
	Node     string
	Shared   bool
	Binary   string // digest; from each node's first rank
	Warnings string // about NCCL's environment
}

// registeredRank is a rank with an open device.
type registeredRank struct {
	*rank
	nodeNames []string
	choice    backend.Choice
	backend   *backend.Rank
	prefetch  *prefetcher // during the phase prepare of a training run
}

// register negotiates the device with the other ranks and opens it.
func (r *rank) register() (*registeredRank, error) {
	r.enter("register")
	start, scaling := r.start, r.cfg.Scaling
	slot := backend.Slot{Ranks: start.LocalRanks, Ordinal: start.LocalRank, Node: start.Node, Host: start.Hosts[start.Rank]}
	if !r.spec.Cluster { // all nodes see the same GPUs
		slot.Ranks, slot.Ordinal = start.World, start.Rank
	}
	gpus, err := backend.Find(scaling.Device, slot)
	if err != nil {
		return nil, r.inputError(err)
	}
	mine, err := r.describeNode(gpus, slot)
	if err != nil {
		return nil, err
	}
	if err := gpus.CheckReserved(); err != nil { // after describeNode, so that the record shows the cause
		return nil, r.inputError(err)
	}
	all, err := r.allGather("register", mine)
	if err != nil {
		return nil, err
	}
	n, nodeNames, err := r.negotiate(all)
	if err != nil {
		return nil, err
	}
	choice := gpus.For(n.Device)
	choice.OnRefusedGraph(func(err error) { r.reportFault(fallback.Graphs, err) })
	scaling.ISA = n.ISA
	opened, err := r.session.openDevice(choice, backend.RankOptions{
		Scaling: scaling, Start: start, Groups: meshOf(scaling).Groups(), Ordinal: slot.Ordinal, Timeout: r.collectiveTimeout(),
	})
	return &registeredRank{rank: r, nodeNames: nodeNames, choice: choice, backend: opened}, err
}

// idleGPUs names the GPUs that a local run leaves idle, or returns "".
func (r *registeredRank) idleGPUs() string {
	if r.spec.Cluster {
		return ""
	}
	return r.choice.GPUs.IdleNote(*r.cfg)
}

// describeNode probes the host. Each node's first rank also reports it to the launcher.
func (r *rank) describeNode(gpus *backend.GPUs, slot backend.Slot) (reg registration, err error) {
	reg = registration{Node: r.nodeName(), Shared: r.storage.shared(), Warnings: os.Getenv(warningsVariable)}
	if reg.Machine, err = backend.ThisMachine(); err != nil {
		return reg, err
	}
	reg.Host, reg.GPU = backend.ThisHost, gpus.Describe(slot.Ordinal, slot.Ranks, r.start.World > 1)
	if r.spec.Cluster {
		reg.Host = reg.Node
	}
	if r.start.LocalRank != 0 {
		return reg, nil
	}
	software := doctor.Sources{}.Software()
	delete(software.Settings, "NCCL_DEBUG_FILE") // differs in every run
	software.Image, software.BinaryDigest = provenance.Image(), provenance.BinaryDigest(r.spec.Binary)
	reg.Binary = software.BinaryDigest.String()
	node := record.ThisNode(r.start.Node, r.start.LocalRanks, os.Getppid(), reg.ISA)
	node.GPUs, node.Software = gpus.Record(), record.Known(software)
	return reg, r.session.send(event{Node: &node})
}

// negotiate compares the nodes, picks the device and prints each warning once.
func (r *rank) negotiate(all []registration) (n backend.Negotiated, nodeNames []string, err error) {
	var machines []backend.Machine
	var warnings []string
	shared := true
	for i, reg := range all {
		machines = append(machines, reg.Machine)
		if i%r.start.LocalRanks != 0 {
			continue
		}
		if reg.Binary != all[0].Binary {
			return n, nodeNames, exit.User(exit.WithCause(fmt.Errorf("the gofsdp binary differs between %s and %s; run the same build on all nodes", reg.Node, all[0].Node), exit.CauseBinaryMismatch))
		}
		nodeNames, shared = append(nodeNames, reg.Node), shared && reg.Shared
		if reg.Warnings != "" && !slices.Contains(warnings, reg.Warnings) {
			warnings = append(warnings, reg.Warnings)
		}
	}
	r.rec.SharedStorage = record.Known(shared)
	if n, err = backend.Negotiate(r.cfg.Scaling, machines); err != nil {
		return n, nodeNames, err
	}
	switch {
	case n.Device != backend.CPU:
		n.Notes = append(n.Notes, warnings...)
	case all[0].ISA == backend.ReferenceISA:
		n.Notes = append(n.Notes, "warning: this build has no C kernels and uses the Go reference, which is hundreds of times slower")
	}
	if !shared {
		n.Notes = append(n.Notes, fmt.Sprintf("run.storage_path is not shared by all nodes: results are sent to %s and last only as long as its disk", r.spec.Launcher))
	}
	for _, note := range n.Notes {
		r.printf("%s\n", note)
	}
	return n, nodeNames, nil
}
