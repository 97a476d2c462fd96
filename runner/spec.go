package runner

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/finitejson"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/planner/fallback"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/launcher"
	"github.com/gofsdp/gofsdp/model"
)

// spec is what the launcher sends to every agent and rank.
type spec struct {
	Config   config.Config `json:"-"`
	YAML     string        // Config as encode sends it: JSON cannot hold every float
	Cluster  bool          // the nodes are other machines
	Terminal bool

	Open     derive.Open       // the settings that the ranks choose
	Kept     map[string]string // the values other than defaults that omitted keys have taken from a checkpoint
	Hardware *hardware.Profile // scaling.hardware; nil if unset
	Advise   bool              // rank 0 warns if another plan is much faster

	Fallbacks       fallback.List
	Workarounds     []string // NAME=value, for every rank
	ExtendsTimeouts bool     // the user set no collective timeout, so a computing rank extends it

	// With train.inference.
	Explicit []string // the keys that a file or flag has set

	savedWork `json:"-"`
	Continues bool          // savedWork is not empty, so the ranks request it
	Listed    listingOrigin // of the answer to requestListing

	Binary *provenance.Binary // the launcher's; nil on a cluster, where each node hashes its own

	// URI is the run directory if it is on S3, and LeaseID identifies the launcher's lock on it.
	URI, LeaseID    string
	FreeBytes       int64 // on the launcher's disk; set on a cluster and with S3
	ReservedBytes   int64 // of FreeBytes, see evictionReserve; set on a cluster
	MaxRelayedBytes int64 // of exports that pass through that disk on their way to S3

	// The rest is set on a cluster only.
	Dir      string   // the run directory, as the launcher sees it
	Launcher string   // its host name
	Defaults []string // NAME=value, for variables that a node does not set
}

// savedWork is what an attempt continues from. It grows with the ranks and the rows, and would not fit a start message.
type savedWork struct {
	Resume  resumePoint
	Replies answeredRows // with train.inference
}

func (w *savedWork) hasSavedWork() bool { return w.Resume.Step > 0 || w.Replies.Count > 0 }

// requestSavedWork completes a decoded spec.
func (s *spec) requestSavedWork(from session) error {
	if !s.Continues {
		return nil
	}
	content, err := from.Request(requestState)
	if err != nil {
		return err
	}
	return decompressJSON(content, &s.savedWork)
}

// resumePoint is the checkpoint that an attempt loads. The zero value is a start from step 0.
type resumePoint struct {
	checkpoint.Manifest
	Dir      string
	Model    model.Config
	OwnBytes int64 // that this run's checkpoints occupy; 0 if Dir belongs to another run

	RewardFailed bool // at this step or later, so the reward files may have been fixed
}

func (p *resumePoint) summary() train.Summary {
	return train.Summary{Steps: p.Step, Tokens: p.Tokens, Examples: p.Examples, FLOPs: p.FLOPs, Seconds: p.Seconds, Loss: p.Metrics["loss"]}
}

func (s *spec) encode() ([]byte, error) {
	sent := *s
	sent.YAML = string(s.marshalConfig())
	sent.Continues = s.hasSavedWork()
	return json.Marshal(sent)
}

func decodeSpec(start launcher.Start) (*spec, error) {
	s := &spec{}
	if err := json.Unmarshal(start.Config, s); err != nil {
		return nil, fmt.Errorf("decoding the launcher's start message: %w; run the same gofsdp binary on all machines", err)
	}
	return s, s.loadConfig([]byte(s.YAML), nil)
}

// meshOf returns the mesh of a valid configuration.
func meshOf(s config.Scaling) fsdp.Mesh {
	var o fsdp.Options
	_ = s.Layout().Over(s.Workers, &o) // Scaling.Check has run this
	return o.Mesh
}

// forwardedName matches the launcher's variables that become defaults on a cluster's
// nodes. Credentials such as HF_TOKEN are deliberately absent.
var forwardedName = lazyregexp.New(`^((NCCL|FI|OFI_NCCL)_\w+|HF_HOME|(HF|HUGGINGFACE)_HUB_CACHE|(HF_HUB|TRANSFORMERS)_OFFLINE|` +
	`XDG_CACHE_HOME|AWS_REGION|AWS_DEFAULT_REGION)=`)

func forwardedEnvironment() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return !forwardedName.MatchString(v) })
}

// nodeFiles implements launcher.Node.Files.
func nodeFiles(first launcher.Start) ([]*os.File, error) {
	s, err := decodeSpec(first)
	if err != nil {
		return nil, err
	}
	return backend.NodeFiles(s.Config.Scaling, first, meshOf(s.Config.Scaling).Groups())
}

// warningsVariable passes warnings about a rank's environment from its agent, whose
// own output does not reach the user on a cluster.
const warningsVariable = "GOFSDP_ENVIRONMENT_WARNINGS"

// rankEnvironment implements launcher.Node.Environment. The agent sets these
// variables because C libraries read them when they are loaded.
func rankEnvironment(start launcher.Start, _ []string) ([]string, error) {
	s, err := decodeSpec(start)
	if err != nil {
		return nil, err
	}
	env := slices.DeleteFunc(s.Defaults, func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		_, set := os.LookupEnv(name)
		return set
	})
	if s.Config.Scaling.Device == backend.CPU {
		return env, nil
	}
	env = append(env, s.Workarounds...)
	// NCCL may open its log as soon as it is loaded. An unused directory is removed.
	dir := record.At(start.Dir)
	logs, err := filepath.Abs(dir.EvidenceDir())
	if err != nil {
		return nil, err
	}
	vars, warnings := s.Config.Scaling.NCCL.On(start.Nodes).RankEnvironment(logs, start.Rank, append(os.Environ(), env...))
	return append(append(env, vars...), warningsVariable+"="+strings.Join(warnings, "\n")), dir.MakeEvidence()
}

// event is a report from a rank to the launcher. Only Phase, TimedPhase, Stats, Node, Shard, Damaged,
// Errors, Fault and Output come from ranks other than 0.
type event struct {
	Phase      string             `json:",omitempty"` // that the rank enters
	Stats      *record.RankStats  `json:",omitempty"`
	Node       *record.Node       `json:",omitempty"`
	Record     *record.Run        `json:",omitempty"` // the ranks' part of run.json
	Derived    derive.Values      `json:",omitzero"`
	Listing    []byte             `json:",omitempty"` // see requestListing
	Started    bool               `json:",omitempty"` // all checks have passed and step 1 is next
	Step       *record.StepReport `json:",omitempty"`
	Eval       *evaluation        `json:",omitempty"`
	Exported   bool               `json:",omitempty"` // the model is in the run directory
	Trained    int                `json:",omitempty"` // with Exported: the completed steps, by which exports supersede each other
	Uploaded   bool               `json:",omitempty"` // with Exported: rank 0 has put the model on S3 itself
	Shard      *savedShard        `json:",omitempty"`
	Damaged    bool               `json:",omitempty"` // the rank could not load its part of the checkpoint
	Errors     []string           `json:",omitempty"` // the rank's input errors
	Fault      *fallback.Fault    `json:",omitempty"`
	Output     *inference.Output  `json:",omitempty"`
	File       *filePart          `json:",omitempty"`
	Drafts     *record.Drafts     `json:",omitempty"` // after an inference pass, when a whole Record would erase the Task of an Output
	Generation *record.Generation `json:",omitempty"` // likewise

	TimedPhase string `json:",omitempty"` // the one of progress.Phases that the rank enters
	ended      bool   // from the launcher itself: the attempt is over
}

// sentEvent is an event between processes. It has a step's loss as bits, because JSON has no NaN.
type sentEvent struct {
	event
	StepLoss uint64 `json:",omitempty"`
}

// encode leaves out any other number that is not finite.
func (e event) encode() ([]byte, error) {
	sent := sentEvent{event: e}
	if e.Step != nil {
		sent.StepLoss = math.Float64bits(e.Step.Loss)
	}
	return finitejson.Marshal(sent)
}

func decodeEvent(encoded []byte) (event, error) {
	var sent sentEvent
	err := json.Unmarshal(encoded, &sent)
	if sent.Step != nil {
		sent.Step.Loss = math.Float64frombits(sent.StepLoss)
	}
	return sent.event, err
}

// evaluation carries floats as bits, because JSON has no NaN.
type evaluation struct {
	Step              int
	Targets           int64
	Loss, BitsPerByte uint64
	Rewards           record.PairRewards `json:",omitzero"`
	Metrics           record.Metrics     `json:",omitzero"`
	Prompts           int                `json:",omitzero"`
}

func (e evaluation) decode() train.Evaluation {
	return train.Evaluation{
		Targets:     e.Targets,
		Loss:        math.Float64frombits(e.Loss),
		BitsPerByte: math.Float64frombits(e.BitsPerByte),
		Rewards:     e.Rewards,
		Metrics:     e.Metrics,
		Prompts:     e.Prompts,
	}
}

// savedShard reports a rank's part of a checkpoint. Files lists only its own.
type savedShard struct {
	checkpoint.Manifest
	Error          string
	OnlyNewest     bool // the disk has no space for the checkpoints that the settings keep
	Elapsed, Pause time.Duration
}

func traceWindow(cfg *config.Config) train.Window {
	w, _ := train.ParseWindow(cfg.Run.Trace) // config.Run.Check has run this
	return w
}
