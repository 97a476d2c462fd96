package record

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/finitejson"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// RunFormat is the format of run.json that this package writes. It reads this
// and all older ones.
const RunFormat = 1

// Run is run.json: what ran, where, on what data, and how it ended. Values
// that are never set are recorded as unknown.
type Run struct {
	Format     int               `json:"format"`
	Gofsdp     Build             `json:"gofsdp"`
	Command    []string          `json:"command"` // the command line, program first
	Started    time.Time         `json:"started"`
	Ended      Value[time.Time]  `json:"ended"`
	Outcome    Outcome           `json:"outcome"`
	Host       Host              `json:"host"`
	Device     Value[string]     `json:"device"`      // what computed, on every rank: "cpu", "cuda", or "sim" of simulated GPUs
	ISA        Value[string]     `json:"isa"`         // the instruction set level that computed, on every rank
	Threads    Value[int]        `json:"threads"`     // threads that computed, all ranks of the host together
	Mesh       Value[string]     `json:"mesh"`        // ranks across nodes and within one, such as "2x4"
	Strategy   Value[string]     `json:"strategy"`    // what the ranks sharded
	Attempts   []Attempt         `json:"attempts"`    // the starts of its processes
	ConfigHash Value[string]     `json:"config_hash"` // of config.yaml, as Hash gives it
	Model      Model             `json:"model"`
	Data       Data              `json:"data"`
	Seeds      map[string]uint64 `json:"seeds"` // by use
	Figures    Figures           `json:"figures"`

	Resumable          bool              `json:"resumable,omitempty"`                 // the run is unfinished, and the same run.name continues it
	ExportedStep       int               `json:"exported_step,omitempty"`             // the step of the weights in the latest export
	BestStep           int               `json:"best_step,omitempty"`                 // the last step, or an earlier one with a clearly lower held-out loss
	SharedStorage      Value[bool]       `json:"shared_storage,omitzero"`             // all nodes could write to the run directory
	InfrastructureOnly bool              `json:"infrastructure_check_only,omitempty"` // the tokens were random
	Auto               *Auto             `json:"auto,omitempty"`                      // of the latest attempt
	Fallbacks          []Fallback        `json:"fallbacks,omitempty"`
	Derived            map[string]string `json:"derived_settings,omitempty"` // the values that the run gave to omitted keys
	Int8Gap            *Int8Gap          `json:"int8_gap,omitempty"`         // nil unless train.lora.base: auto has measured it
	ScoredOnInt8       bool              `json:"scored_on_int8,omitempty"`   // not on the base that the export uses
	SelfTest           *SelfTest         `json:"self_test,omitempty"`        // of the latest attempt, on GPUs
	Drafts             *Drafts           `json:"drafts,omitempty"`           // nil if the plan has none
	Generation         *Generation       `json:"generation,omitempty"`       // nil if it took no pass
	Task               *Task             `json:"task,omitempty"`
	Samples            []Sample          `json:"samples,omitempty"`

	// HeldOutSamples are those of train.sample.held_out.
	HeldOutSamples []HeldOutSample `json:"held_out_samples,omitempty"`

	Drift         *Drift        `json:"drift,omitempty"`
	DriftSkipped  string        `json:"drift_skipped,omitempty"` // why train.drift gave no Drift
	GRPO          GRPO          `json:"grpo,omitzero"`
	Instabilities []Instability `json:"instabilities,omitempty"`
	Losses        LossCheck     `json:"losses,omitzero"`
	EarlierStages []Stage       `json:"earlier_stages,omitempty"` // oldest first

	// DatasetRevisions has the commit of each Hub dataset, by OWNER/NAME@REVISION.
	DatasetRevisions map[string]string `json:"dataset_revisions,omitempty"`

	// Redacted lists the keys of config.yaml, and the fields below data.serving, from which a credential was removed.
	// It is nil in records up to v0.11.
	Redacted []string `json:"redacted,omitzero"`

	Note         string            `json:"note,omitempty"` // run.note
	BinaryDigest Value[string]     `json:"binary_digest"`  // of the launcher
	Deployment   Value[Deployment] `json:"deployment"`
}

// Model is which model was trained.
type Model struct {
	Family     Value[string] `json:"family"`     // such as "qwen2"
	Source     Value[string] `json:"source"`     // the directory, shape or name it came from
	Parameters Value[int64]  `json:"parameters"` // a tied matrix counted once

	// AdapterParameters is the size of a LoRA run's adapters and token rows; it is absent without LoRA.
	AdapterParameters int64 `json:"adapter_parameters,omitempty"`
	// VisionParameters is the size of the vision encoder, which Parameters excludes. It is absent unless the run trains or adapts it.
	VisionParameters int64 `json:"vision_parameters,omitempty"`
	// TrainedParameters and FrozenParameters divide the model's own parameters, with those of the vision encoder if
	// the run has images. They are absent without train.freeze and train.unfreeze.
	TrainedParameters int64 `json:"trained_parameters,omitempty"`
	FrozenParameters  int64 `json:"frozen_parameters,omitempty"`

	// Weights is "loaded" or "fresh" (random); it is absent from older records.
	Weights    string `json:"weights,omitempty"`
	WeightsDir string `json:"weights_dir,omitempty"` // where loaded weights were read
	Revision   string `json:"revision,omitempty"`    // the commit of a Hub model

	ConfigDigest  Value[string] `json:"config_digest"`  // of the architecture
	WeightsDigest Value[string] `json:"weights_digest"` // of the initial tensors, regardless of file layout
}

// Data is what the model was trained and measured on.
type Data struct {
	Fingerprint      Value[string] `json:"fingerprint"` // of the tokens, with the tokenizer
	Documents        Value[int64]  `json:"documents"`   // for training
	Tokens           Value[int64]  `json:"tokens"`      // for training
	HeldOutDocuments Value[int64]  `json:"held_out_documents"`
	HeldOutTokens    Value[int64]  `json:"held_out_tokens"`
	HeldOutDigest    string        `json:"held_out_digest,omitempty"` // of the choice of rows; absent up to v0.12
	TokenizerDigest  Value[string] `json:"tokenizer_digest"`
	TemplateDigest   Value[string] `json:"template_digest"` // of the chat template and data.template
	// HeldOutContent identifies the held-out tokens, whatever their packing. It is empty for GRPO, with images, and up to v0.13.
	HeldOutContent string `json:"held_out_content,omitempty"`
	// SavedTokens are those of Tokens and ReplayTokens that data.share_prefixes does not compute.
	SavedTokens Value[int64] `json:"saved_tokens,omitzero"`
	// EnableThinking is the mode of the trained replies: "true", "false" or "mixed". It is empty if the
	// chat template has no such switch.
	EnableThinking string `json:"enable_thinking,omitempty"`
	// Serving is zero for plain text, and in older records.
	Serving Serving `json:"serving,omitzero"`

	ReplayExamples int   `json:"replay_examples,omitempty"` // in an epoch, besides Documents
	ReplayTokens   int64 `json:"replay_tokens,omitempty"`   // besides Tokens, with replies of the greatest length
	ReplayPrompts  int   `json:"replay_prompts,omitempty"`  // distinct
	// ReplayWarning says why data.replay had no effect, or may have done harm.
	ReplayWarning string `json:"replay_warning,omitempty"`

	// Rows says what became of each row. It is nil for random data, until training ends or stops, and up to v0.12.
	Rows *rowcount.Counts `json:"rows,omitempty"`

	SkippedRows   int `json:"skipped_rows,omitempty"`   // malformed
	TruncatedRows int `json:"truncated_rows,omitempty"` // cut at the sequence length
	DroppedRows   int `json:"dropped_rows,omitempty"`   // too long, or without targets

	IncompleteRows  int `json:"incomplete_rows,omitempty"`   // chats of which the template leaves out a part
	MarkedWrongRows int `json:"marked_wrong_rows,omitempty"` // left out because their label is false

	LeakedHeldOutRows int `json:"leaked_held_out_rows,omitempty"` // held-out documents that also occur in training
	TaskRows          int `json:"task_rows,omitempty"`            // in the task's files, or held out for it; before sampling
	LeakedTaskRows    int `json:"leaked_task_rows,omitempty"`     // those whose prompt occurs in training

	// HistoryDigest tells the run's history.bin from that of another run.
	HistoryDigest string `json:"history_digest,omitempty"`

	// Files are those that were found in local directories and globs, by the source and paths of their training dataset.
	Files map[string][]string `json:"files,omitempty"`

	History *History     `json:"history,omitempty"` // nil without an earlier stage
	Sources []DataSource `json:"sources,omitempty"` // of data.sources
}

// RowsNote says in a sentence or two what became of the rows. It is empty for an older record whose rows were all used.
func (d Data) RowsNote() string {
	if d.Rows == nil {
		return text.OmittedRows(d.TruncatedRows, d.DroppedRows, d.SkippedRows)
	}
	note := "The run read " + d.Rows.String() + "."
	if d.TruncatedRows > 0 {
		note += " It cut " + text.Count(d.TruncatedRows, "row") + " at the sequence length."
	}
	return note
}

// DataSource is what one dataset of a mix contributes. The counts of training include its copies.
type DataSource struct {
	Name             string  `json:"name"`
	Documents        int     `json:"documents"` // for training
	HeldOutDocuments int     `json:"held_out_documents"`
	TrainedTokens    int64   `json:"trained_tokens"` // that the loss covers in one epoch
	Share            float64 `json:"share"`          // of those of all sources

	// The losses of the initial and the exported weights, in nats per token; nil if not measured.
	// Of preference pairs, they cover the chosen answers.
	HeldOutTokens     int64    `json:"held_out_tokens,omitempty"`
	HeldOutLossBefore *float64 `json:"held_out_loss_before,omitempty"`
	HeldOutLoss       *float64 `json:"held_out_loss,omitempty"`
}

// Figures is what came out.
type Figures struct {
	Steps               Value[int64]   `json:"steps"`   // optimizer steps
	Tokens              Value[int64]   `json:"tokens"`  // seen in training
	Seconds             Value[float64] `json:"seconds"` // of the training steps alone, without evaluations
	TokensPerSecond     Value[float64] `json:"tokens_per_second"`
	ShareOfPeak         Value[float64] `json:"share_of_peak"`          // of PeakFLOPS, 0 to 1
	PeakFLOPS           Value[float64] `json:"peak_flops"`             // measured in this run, a second
	Loss                Value[float64] `json:"loss"`                   // of the last step, nats a token
	HeldOutLoss         Value[float64] `json:"held_out_loss"`          // nats a token
	BitsPerByte         Value[float64] `json:"bits_per_byte"`          // of the held-out text
	BaselineBitsPerByte Value[float64] `json:"baseline_bits_per_byte"` // of the byte model, on the same text
	PeakMemory          Value[int64]   `json:"peak_memory_bytes"`      // of the process

	// Examples counts the chats or pairs seen in training. Plain text has neither field.
	Examples          Value[int64]   `json:"examples,omitzero"`
	ExamplesPerSecond Value[float64] `json:"examples_per_second,omitzero"`

	// A DPO run's final rewards on all held-out pairs, and the time of its reference pass.
	// Its losses are nats per pair, and BitsPerByte is that of the chosen answers.
	HeldOutRewardMargin   Value[float64] `json:"held_out_reward_margin,omitzero"`
	HeldOutRewardAccuracy Value[float64] `json:"held_out_reward_accuracy,omitzero"`
	ReferenceSeconds      Value[float64] `json:"reference_seconds,omitzero"`

	// HeldOutReward is a GRPO run's mean reward on all held-out prompts. Such a run has no HeldOutLoss.
	HeldOutReward Value[float64] `json:"held_out_reward,omitzero"`

	// BusiestExpertLoad is the largest ratio of an expert's rows to the mean in its block, on
	// rank 0 in the last attempt. A dense model has none.
	BusiestExpertLoad Value[float64] `json:"busiest_expert_load,omitzero"`
	// PaddingShare is the part of the training micro-batches' rows that was padding, and ComputedPaddingShare
	// that of the rows on which the blocks ran. Both are of rank 0 in the last attempt.
	PaddingShare         Value[float64] `json:"padding_share,omitzero"`
	ComputedPaddingShare Value[float64] `json:"computed_padding_share,omitzero"`
	// SwappedImages is nil unless the held-out sequences have images.
	SwappedImages *SwappedImages `json:"swapped_images,omitempty"`

	// Transport is what carried the collectives of several ranks: "efa", "tcp", "shm" and
	// so on, followed by " (simulated)" on the simulator. On GPUs it comes from NCCL's logs.
	Transport Value[string] `json:"transport,omitzero"`
	// The EFA adapters' counters during training, summed over the nodes.
	EFABytesSent     Value[int64] `json:"efa_bytes_sent,omitzero"`
	EFABytesReceived Value[int64] `json:"efa_bytes_received,omitzero"`
}

// State says how a run ended, or that it has not.
type State string

// The states of a run. One that was killed stays Running: nobody was left to
// write.
const (
	Running     State = "running"
	Succeeded   State = "succeeded"
	Failed      State = "failed"
	Interrupted State = "interrupted"
)

// Outcome is how a run ended.
type Outcome struct {
	State    State      `json:"state"`
	ExitCode Value[int] `json:"exit_code"`
	Reason   string     `json:"reason,omitempty"` // the error, one line; its wording may change
	// Cause is a stable code for the reason, such as "disk_full"; docs/reference/records.md lists
	// them. It is empty after a success, and in the records of earlier releases.
	Cause string `json:"cause,omitempty"`
}

// OutcomeOf returns the outcome of a process that ends with that exit code: 0 is
// success, 130 (Ctrl-C) and 143 (SIGTERM) are interruptions, others failures. The Cause
// is the exit code's default.
func OutcomeOf(code int, reason string) Outcome {
	o := Outcome{State: Failed, ExitCode: Known(code), Reason: reason, Cause: exit.Cause(code, nil)}
	switch code {
	case 0:
		o.State = Succeeded
	case exit.Interrupted, exit.Terminated:
		o.State = Interrupted
	}
	return o
}

// notEnded is why it is not known how something ended.
const notEnded = "it has not ended"

// NewRun returns the record of a run that starts now in this process, with
// everything that can be known of the program and the host.
func NewRun() *Run {
	return &Run{
		Format:   RunFormat,
		Gofsdp:   ThisBuild(),
		Command:  append([]string(nil), os.Args...),
		Started:  time.Now(),
		Ended:    Unknown[time.Time](notEnded),
		Outcome:  Outcome{State: Running, ExitCode: Unknown[int](notEnded)},
		Host:     ThisHost(),
		Attempts: []Attempt{},
		Seeds:    map[string]uint64{},
	}
}

// End notes how and when the run ended, and with it an attempt under way.
func (r *Run) End(o Outcome) {
	r.Ended = Known(time.Now())
	r.Outcome = o
	if n := len(r.Attempts); n > 0 && r.Attempts[n-1].Outcome.State == Running {
		r.Attempts[n-1].End(o)
	}
}

// WriteRun writes run.json, in place of an earlier one.
func (d *Dir) WriteRun(r *Run) error { return writeJSON(d.RunFile(), r) }

// ReadRun reads run.json, and attempts.json where there is one: its attempts are
// the newer ones. A newer format of either is refused.
func (d *Dir) ReadRun() (*Run, error) {
	r, err := LoadRun(d.RunFile())
	if err != nil {
		return nil, err
	}
	switch live, err := readJSON[attempts](d.AttemptsFile(), AttemptsFormat); {
	case err == nil:
		r.Attempts = live.Attempts
	case !errors.Is(err, os.ErrNotExist):
		return nil, err
	}
	return r, nil
}

// LoadRun reads a record from a file. Its attempts are those of a run that has
// ended.
func LoadRun(path string) (*Run, error) { return readJSON[Run](path, RunFormat) }

// writeJSON writes v, indented and without credentials, as one atomic file.
func writeJSON(path string, v any) error {
	var text bytes.Buffer
	compact, err := finitejson.Marshal(v)
	if err == nil {
		err = json.Indent(&text, compact, "", "  ")
	}
	if err != nil {
		return fmt.Errorf("writing %s: %w", path, err)
	}
	return WriteFileAtomic(path, append(redact.JSON(text.Bytes()), '\n'), 0o666)
}

// readJSON reads a file of a numbered format, where the number is at most
// newest. Keys that are not known are of a later program with the same format,
// and are passed over.
func readJSON[T any](path string, newest int) (*T, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var head struct {
		Format int `json:"format"`
	}
	v := new(T)
	err = json.Unmarshal(text, &head)
	switch {
	case err != nil:
	case head.Format > newest:
		err = fmt.Errorf("it has format %d, this program reads up to %d: use a newer gofsdp", head.Format, newest)
	case head.Format < 1:
		err = errors.New("it has no format number: not a gofsdp file")
	default:
		err = json.Unmarshal(text, v)
	}
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", path, err)
	}
	return v, nil
}
