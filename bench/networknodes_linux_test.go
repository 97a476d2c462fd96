package bench

import (
	"encoding/binary"
	"encoding/json"
	"io"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/testutil/testcluster"
	"github.com/gofsdp/gofsdp/model"
)

const (
	linkMTU    = 9001         // as on EC2
	frameBytes = linkMTU + 14 // with the Ethernet header
)

var (
	twoNodes    = fsdp.Mesh{Across: 2, Within: 1}
	ringOfNodes = fsdp.Mesh{Across: 1, Within: 2}
	nodeNames   = []string{"node0", "node1"}
)

// testbed is two nodes that share a directory, /shared, and a link of adjustable rate.
type testbed struct {
	testing.TB
	nodes  []*testcluster.Node
	shared string
	burst  int // of the rate limiter, in bytes; 0 for its default

	losses    []float64 // reference loss per step, from the first configuration that reached the step
	tolerance float64   // allowed relative difference from the reference loss
	lossError float64   // largest relative loss difference so far
}

func (b *testbed) check(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func newTestbed(t testing.TB, congestionControl string, withPyTorch bool) *testbed {
	b := &testbed{TB: t, shared: t.TempDir()}
	var image testcluster.NodeOptions
	if withPyTorch {
		image = b.pytorchImage()
	}
	self, err := os.Executable()
	b.check(err)
	image.Mounts = append(image.Mounts,
		testcluster.Mount{Source: self, Target: "/bench.test"},
		testcluster.Mount{Source: b.shared, Target: "/shared", Writable: true})
	network := testcluster.New(t)
	for _, name := range nodeNames {
		node, err := network.AddNode(name, image)
		b.check(err)
		b.check(node.ConfigureLink(linkMTU, congestionControl))
		b.nodes = append(b.nodes, node)
	}
	return b
}

func (b *testbed) pytorchImage() testcluster.NodeOptions {
	root, err := filepath.Abs("..")
	b.check(err)
	venv, err := filepath.EvalSymlinks(filepath.Join(root, ".venv/model"))
	if err != nil {
		b.Fatalf("PyTorch is missing; use make bench-network, or pass -net.peers= to skip it: %v", err)
	}
	image, err := testcluster.RayImage(venv)
	b.check(err)
	cache := filepath.Join(root, ".cache/torchinductor")
	b.check(os.MkdirAll(cache, 0o755))
	image.Mounts = append(image.Mounts,
		testcluster.Mount{Source: filepath.Join(root, "bench/peers"), Target: "/repo/bench/peers"},
		testcluster.Mount{Source: cache, Target: "/cache", Writable: true})
	image.Env = append(image.Env, "HF_HUB_OFFLINE=1", "TORCHINDUCTOR_CACHE_DIR=/cache", "PYTHONPYCACHEPREFIX=/cache/bytecode", "TMPDIR=/cache")
	return image
}

// writeInputs writes the weights and tokens that all configurations start from,
// and returns their paths on a node.
func (b *testbed) writeInputs(c model.Config, length, distinctTokens int) (weights, tokens string) {
	params := map[string]model.Param{}
	for _, p := range c.Params() {
		params[p.Name] = p
	}
	initialize := func(name string, first int, dst []float32) error {
		c.InitParam(dst, params[name], 1, first)
		return nil
	}
	b.check(hf.WriteHuggingFace(filepath.Join(b.shared, "model"), hf.Export{Config: c, Weight: initialize}))
	// With few distinct tokens the loss falls quickly, so a wrong update changes it.
	data, err := binary.Append(nil, binary.LittleEndian, randomRows(256, length, distinctTokens).tokens)
	b.check(err)
	b.check(os.WriteFile(filepath.Join(b.shared, "tokens"), data, 0o644))
	return "/shared/model", "/shared/tokens"
}

// initialAdapter returns the tensors that all LoRA configurations start from.
func initialAdapter(spec *model.AdapterSpec) peft.Tensors { return peft.Initialize(spec, 1) }

// writeAdapter writes initialAdapter in PEFT's format, and returns its path on a node.
func (b *testbed) writeAdapter(c model.Config, spec *model.AdapterSpec) string {
	dir := filepath.Join(b.shared, "adapter")
	b.check(os.MkdirAll(dir, 0o755))
	export := peft.Export{Spec: spec, Tensors: initialAdapter(spec), Model: hf.Export{Config: c}}
	b.check(export.Stream(func(name string) (io.WriteCloser, error) { return os.Create(filepath.Join(dir, name)) }))
	return "/shared/adapter"
}

func (b *testbed) sentBytes() (total int64) {
	for _, node := range b.nodes {
		n, err := node.SentBytes()
		b.check(err)
		total += n
	}
	return total
}

// rankPair is the two rank processes of gofsdp or PyTorch, one per node. Idle ranks block on stdin.
type rankPair struct {
	*testbed
	pipes []jsonPipe
	name  string // name of the current configuration
	steps int    // steps run since the configuration was loaded
	slot  int    // see rankRequest.Slot
}

func (b *testbed) startRanks(program, argument string) *rankPair {
	p := &rankPair{testbed: b, name: program}
	for rank, node := range b.nodes {
		cmd := node.Command(program, argument, strconv.Itoa(rank))
		cmd.Stderr = os.Stderr
		stdin, err := cmd.StdinPipe()
		b.check(err)
		stdout, err := cmd.StdoutPipe()
		b.check(err)
		b.check(cmd.Start())
		b.Cleanup(func() {
			node.Kill()
			cmd.Wait()
		})
		p.pipes = append(p.pipes, jsonPipe{json.NewDecoder(stdout), json.NewEncoder(stdin)})
	}
	return p
}

func (b *testbed) startGofsdp() *rankPair {
	p := b.startRanks("/bench.test", rankArgument)
	hello := p.replies()
	p.call(rankRequest{Addresses: [][]byte{hello[0].Address, hello[1].Address}})
	return p
}

func (b *testbed) startPyTorch() *rankPair {
	return b.startRanks("python", "/repo/bench/peers/network.py")
}

func (p *rankPair) call(request rankRequest) [2]rankReply {
	request.Slot = p.slot
	for _, pipe := range p.pipes {
		p.check(pipe.Encode(request))
	}
	return p.replies()
}

func (p *rankPair) replies() (replies [2]rankReply) {
	for rank, pipe := range p.pipes {
		if err := pipe.Decode(&replies[rank]); err != nil {
			p.Fatalf("%s: rank %d did not reply: %v", p.name, rank, err)
		}
	}
	return replies
}

// load restarts training with another configuration and runs the warmup step.
func (p *rankPair) load(name string, request rankRequest) {
	p.name, p.steps = name, 0
	p.limitRate(0)
	p.call(request)
	p.step(0)
}

func (b *testbed) limitRate(rate float64) {
	for _, node := range b.nodes {
		if b.burst > 0 {
			b.check(node.LimitRateAndBurst(rate, b.burst))
		} else {
			b.check(node.LimitRate(rate))
		}
	}
}

// linkStep is one measured training step. Bytes and rate are per direction.
type linkStep struct {
	seconds, bytes, rate float64
	compute              float64 // seconds that the slower rank spent in kernels
}

func (s linkStep) utilization() float64 { return s.bytes / s.rate / s.seconds }

// step times a training step at a rate in bytes per second (0: unlimited) and checks its loss.
func (p *rankPair) step(rate float64) linkStep {
	p.limitRate(rate)
	sent := p.sentBytes()
	began := time.Now()
	replies := p.call(rankRequest{})
	s := linkStep{time.Since(began).Seconds(), float64(p.sentBytes()-sent) / 2, rate, max(replies[0].Compute, replies[1].Compute)}

	loss := (replies[0].Loss + replies[1].Loss) / 2
	if p.steps == len(p.losses) {
		p.losses = append(p.losses, loss)
	}
	difference := math.Abs(loss/p.losses[p.steps] - 1)
	if !(difference <= p.tolerance) {
		p.Errorf("%s: loss %v at step %d, want %v", p.name, loss, p.steps+1, p.losses[p.steps])
	}
	p.lossError = max(p.lossError, difference)
	p.steps++
	return s
}
