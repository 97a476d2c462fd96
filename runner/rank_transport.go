package runner

import (
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/nccl"
)

// connect creates the communicators and records which transport they use.
func (r *registeredRank) connect() error {
	if r.start.World == 1 {
		return nil
	}
	r.enter("connect")
	if err := r.backend.Connect(r.session.Context(), r); err != nil {
		return err
	}
	var mine nccl.Transport
	if r.choice.GPUs != nil {
		var err error
		if mine, err = nccl.ReadTransport(record.At(r.start.Dir).EvidenceDir(), r.start.Rank); err != nil {
			return err
		}
	}
	all, err := r.allGather("connect", mine)
	if err != nil {
		return err
	}
	name := "tcp"
	switch {
	case r.choice.GPUs != nil:
		if name, err = r.cfg.Scaling.NCCL.On(r.start.Nodes).Verify(all, r.start.Nodes); err != nil {
			return err
		}
	case r.start.Nodes == 1 && backend.SharesMemory(r.cfg.Scaling.Transport):
		name = "shm"
	}
	if r.choice.Kind == backend.Sim && !strings.Contains(name, "simulated") { // the user turned NCCL's log off
		name += " (simulated)"
	}
	r.rec.Figures.Transport = record.Known(name)
	return r.send(event{Record: &r.rec})
}

// efaCounters are a node's EFA byte counters.
type efaCounters struct {
	Sent, Received int64
	Present        bool
}

// readEFACounters reads the counters once per machine, and never for the simulator.
func (r *registeredRank) readEFACounters() (c efaCounters) {
	if index, _ := backend.HostRanks(r.start); index == 0 && r.choice.Kind == backend.CUDA {
		c.Sent, c.Received, c.Present = nccl.ReadEFACounters()
	}
	return c
}

func (c efaCounters) since(before efaCounters) efaCounters {
	return efaCounters{c.Sent - before.Sent, c.Received - before.Received, c.Present && before.Present}
}

// reportThroughput prints and records the throughput of a run on several nodes with
// the transport that carried it. It is collective.
func (r *rank) reportThroughput(sum train.Summary, traffic efaCounters) error {
	if r.start.Nodes == 1 || sum.Steps == 0 {
		return nil
	}
	all, err := r.allGather("traffic", traffic)
	if err != nil {
		return err
	}
	var total efaCounters
	for _, c := range all {
		if c.Present {
			total = efaCounters{total.Sent + c.Sent, total.Received + c.Received, true}
		}
	}
	f := &r.rec.Figures
	line := fmt.Sprintf("throughput: %.0f tokens/s over %v", float64(sum.Tokens)/sum.Seconds, f.Transport)
	if total.Present {
		f.EFABytesSent, f.EFABytesReceived = record.Known(total.Sent), record.Known(total.Received)
		line += fmt.Sprintf("; EFA sent %s and received %s", text.Bytes(total.Sent), text.Bytes(total.Received))
	}
	r.printf("%s\n", line)
	return nil
}
