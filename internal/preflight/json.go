package preflight

import (
	"encoding/json"
	"io"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/preflight/jobtime"
	"github.com/gofsdp/gofsdp/internal/train/runsize"
)

// jsonReport is the output of gofsdp plan --json. Memory is that of one GPU or, for CPU
// training, of one node.
type jsonReport struct {
	Model        string        `json:"model"`
	Parameters   int64         `json:"parameters"`
	Device       string        `json:"device"`
	Mesh         string        `json:"mesh"`
	Strategy     fsdp.Strategy `json:"strategy"`
	MicroBatch   int           `json:"micro_batch"`
	MicroBatches int           `json:"micro_batches"`
	Needed       int64         `json:"memory_needed_bytes"`
	Available    int64         `json:"memory_available_bytes,omitempty"`
	Drafts       int64         `json:"draft_bytes,omitempty"` // per rank, beyond Needed
	Fits         *bool         `json:"fits"`                  // nil if the memory size is unknown

	Pipeline *pipelineSummary `json:"pipeline,omitempty"` // if that is the strategy
	GRPO     *grpoSummary     `json:"grpo,omitempty"`     // if that is the objective
	Padding  *paddingSummary  `json:"padding,omitempty"`  // if the blocks skip rows

	Trainable    int64         `json:"trainable_parameters"`
	Download     int64         `json:"download_bytes,omitempty"` // of the weights, on each node
	Alternatives []alternative `json:"alternatives,omitempty"`   // if the run does not fit
	// Longest is then the largest data.sequence_length that fits, if there is one.
	Longest int `json:"longest_sequence_length,omitempty"`

	Derived map[string]string `json:"derived_settings,omitempty"` // by train.examples_per_step, if the data or a checkpoint was read

	Schedule runsize.Size `json:"schedule,omitzero"` // if the data was read

	// Both are absent if the steps are unknown or the run does not fit.
	Steps        int     `json:"steps,omitempty"`
	TotalSeconds float64 `json:"predicted_total_seconds,omitempty"` // of the steps alone

	Job *jobtime.Estimate `json:"job,omitempty"` // if the run fits

	Hardware    *hardware.Profile `json:"hardware,omitempty"`
	Predicted   []prediction      `json:"predicted,omitempty"`
	Compression []compressionGain `json:"compression,omitempty"` // predicted

	Built predict.Counts `json:"built"` // by the searches
}

// WriteJSON prints the verdict and any predictions as one JSON object.
func (r *Report) WriteJSON(out io.Writer) error {
	p, memory := r.plan, r.budgets[0]
	report := jsonReport{
		Model: r.name, Parameters: p.Model.NumParams(), Device: r.device.Kind, Mesh: p.Mesh.String(), Strategy: p.Strategy,
		MicroBatch: p.Seqs, MicroBatches: p.MicroBatches, Needed: memory.need, Available: memory.limit, Predicted: r.predictions,
		Trainable: r.trainable(), Download: r.download, Alternatives: r.alternatives, Compression: r.compression,
		Steps: r.steps, TotalSeconds: r.totalSeconds(), Longest: r.longest,
		Derived: r.derivedValues(), Pipeline: r.pipeline(), GRPO: r.grpo(),
	}
	report.Schedule = r.size
	report.Padding = r.padding()
	report.Drafts = r.draftBytes()
	report.Built = r.problem.Builder.Built()
	if memory.limit > 0 {
		fits := r.Err() == nil
		report.Fits = &fits
	}
	if r.Err() == nil {
		report.Job = new(r.estimate())
	}
	if r.predictions != nil {
		report.Hardware = &r.problem.Hardware
	}
	e := json.NewEncoder(out)
	e.SetIndent("", "  ")
	return e.Encode(report)
}
