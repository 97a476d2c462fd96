package backend

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/base/exit"
)

// ThisHost is the Machine.Host of ranks in a local run.
const ThisHost = "this machine"

// Machine is a rank's hardware.
type Machine struct {
	Host string `json:"host"`
	ISA  string `json:"isa"` // the best level there, or ReferenceISA
	GPU  GPU    `json:"gpu"` // which the rank would take; the zero value where none is looked for
}

// GPU holds the properties of a rank's GPU that ranks compare.
type GPU struct {
	Lacks      string `json:"lacks,omitempty"`      // why there is none that can be used, and the remedy
	Broken     bool   `json:"broken,omitempty"`     // a GPU or driver exists but is unusable
	Name       string `json:"name,omitempty"`       // "" where there is none that can be used
	Capability string `json:"capability,omitempty"` // "8.9"
	Driver     string `json:"driver,omitempty"`
	NCCL       string `json:"nccl,omitempty"` // its version, and the file

	CostlyGraphs bool   `json:"costly_graphs,omitempty"` // see graphsAreCostly
	SmallShm     string `json:"small_shm,omitempty"`     // see checkShm
}

// ThisMachine describes this host, without its GPUs.
func ThisMachine() (Machine, error) {
	host, err := os.Hostname()
	if err != nil {
		return Machine{}, err
	}
	dev, err := cpu.New(cpu.Options{})
	if err != nil {
		return Machine{}, err
	}
	return Machine{Host: host, ISA: dev.Info().ISA}, dev.Close()
}

// Negotiated is the device that all ranks use.
type Negotiated struct {
	Device string   // CPU, CUDA or Sim
	ISA    string   // of CPUs
	Notes  []string // warnings for the user
}

// Negotiate picks the device for ranks on these machines. It is deterministic, so
// every rank reaches the same result.
func Negotiate(s config.Scaling, all []Machine) (n Negotiated, err error) {
	n.ISA = s.ISA
	n.Device, n.Notes, err = negotiateDevice(s, all)
	if err == nil && n.Device == CPU {
		n.ISA, err = commonISA(s.ISA, all)
	}
	return n, err
}

// negotiateDevice picks the kind of device and checks the settings that depend on it.
func negotiateDevice(s config.Scaling, all []Machine) (kind string, notes []string, err error) {
	if kind, notes, err = commonDevice(s.Device, all); err != nil {
		return kind, notes, err
	}
	note, unreached := checkNetwork(s, kind)
	if note != "" {
		notes = append(notes, note)
	}
	if kind == CUDA {
		if i := slices.IndexFunc(all, func(m Machine) bool { return m.GPU.SmallShm != "" }); i >= 0 {
			return kind, notes, exit.User(fmt.Errorf("on %s, %s", all[i].Host, all[i].GPU.SmallShm))
		}
		notes = append(notes, graphNotes(s, all)...)
	}
	return kind, notes, errors.Join(checkGraphs(s, kind), unreached)
}

// checkNetwork rejects scaling.nccl.require between CPU nodes, and notes that it has
// no effect on one node.
func checkNetwork(s config.Scaling, kind string) (note string, err error) {
	asked := s.NCCL.Require
	switch {
	case asked == "any", asked == Auto, asked == "":
	case s.Nodes == 1:
		note = fmt.Sprintf("scaling.nccl.require: %s has no effect: all ranks are on one node", asked)
	case kind == CPU:
		err = exit.User(fmt.Errorf("scaling.nccl.require: %s needs NCCL, but CPU ranks use TCP; train on GPUs (scaling.device: cuda), or leave it at any", asked))
	}
	return note, err
}

// checkGraphs rejects CUDA graphs on the CPU.
func checkGraphs(s config.Scaling, kind string) error {
	if s.Graphs == "on" && kind == CPU {
		return exit.User(fmt.Errorf("scaling.graphs: on needs GPUs, but this run uses the CPU; use auto"))
	}
	return nil
}

// graphNotes warns about the first machine whose driver makes CUDA graphs costly.
func graphNotes(s config.Scaling, all []Machine) []string {
	i := slices.IndexFunc(all, func(m Machine) bool { return m.GPU.CostlyGraphs })
	if i < 0 || s.Graphs == "off" {
		return nil
	}
	cause := fmt.Sprintf("%s has a driver before R550, whose CUDA graphs can take gigabytes of GPU memory beyond the plan", all[i].Host)
	if s.Graphs == "on" {
		return []string{"scaling.graphs: on may run out of memory in any step: " + cause + ":\n  - update the driver\n  - or use auto"}
	}
	return []string{cause + ", so they are off there; update the driver for faster launches (scaling.graphs: off silences this warning)"}
}

// commonDevice returns the kind of device that all ranks can use, with warnings.
func commonDevice(asked string, all []Machine) (kind string, notes []string, err error) {
	who := func(rank int) string {
		if len(all) == 1 {
			return all[0].Host
		}
		return fmt.Sprintf("rank %d on %s", rank, all[rank].Host)
	}
	has, lacks, broken := -1, -1, -1 // the first rank of each
	for rank, m := range all {
		switch {
		case m.GPU.Name != "" && has < 0:
			has = rank
		case m.GPU.Name == "" && lacks < 0:
			lacks = rank
		}
		if m.GPU.Broken && broken < 0 {
			broken = rank
		}
	}
	switch {
	case asked == CPU:
		return CPU, nil, nil
	case lacks < 0:
		if notes, err = compareGPUs(all); err != nil {
			return "", nil, err
		}
		if asked == Auto {
			return CUDA, notes, nil
		}
		return asked, notes, nil
	case asked != Auto:
		return "", nil, exit.New(exit.Usage, exit.CauseNoGPU, fmt.Sprintf("scaling.device: %s, and %s has no usable GPU: %s", asked, who(lacks), exit.Plain(all[lacks].GPU.Lacks)))
	case has >= 0:
		return "", nil, exit.New(exit.Usage, exit.CauseNoGPU, fmt.Sprintf("scaling.device: auto cannot mix GPUs and CPUs, and %s has %s while %s has no usable GPU: %s; or set scaling.device: cpu",
			who(has), all[has].GPU.Name, who(lacks), exit.Plain(all[lacks].GPU.Lacks)))
	case broken >= 0:
		notes = append(notes, fmt.Sprintf("computing on the CPU, because %s has no usable GPU: %s (scaling.device: cpu silences this warning)", who(broken), exit.Plain(all[broken].GPU.Lacks)))
	}
	return CPU, notes, nil
}

// compareGPUs rejects mixed NCCL versions, which are incompatible, and mixed
// architectures, whose different rounding would make replicated weights diverge. It
// warns about other differences.
func compareGPUs(all []Machine) (notes []string, err error) {
	first := all[0].GPU
	for rank, m := range all {
		g := m.GPU
		mine, _, _ := strings.Cut(g.NCCL, " ")
		if theirs, _, _ := strings.Cut(first.NCCL, " "); mine != theirs {
			return nil, exit.User(fmt.Errorf("scaling.device: rank 0 on %s has NCCL %s and rank %d on %s has NCCL %s: these versions are incompatible; install one on all machines, or let %s name its file",
				all[0].Host, first.NCCL, rank, m.Host, g.NCCL, cuda.OverrideNCCL))
		}
		if g.Capability != first.Capability {
			return nil, exit.User(fmt.Errorf("scaling.device: rank 0 on %s has %s (compute capability %s) and rank %d on %s has %s (%s): GPUs of different architectures round differently, and replicated weights would drift apart; use one architecture",
				all[0].Host, first.Name, first.Capability, rank, m.Host, g.Name, g.Capability))
		}
		if (g.Name != first.Name || g.Driver != first.Driver) && len(notes) == 0 {
			notes = append(notes, fmt.Sprintf("rank 0 on %s has %s (driver %s) and rank %d on %s has %s (driver %s): each step takes as long as the slowest",
				all[0].Host, first.Name, first.Driver, rank, m.Host, g.Name, g.Driver))
		}
	}
	return notes, nil
}
