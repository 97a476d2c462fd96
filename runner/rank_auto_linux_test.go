package runner

import (
	"context"
	"maps"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/launcher"
)

const autoStrategy = "scaling.sharding.strategy=auto"

func TestAutoResumeKeepsChoice(t *testing.T) {
	testtier.Medium(t)
	inputs := newInputs(t)
	settings := []string{autoStrategy, "scaling.num_workers=2", "train.steps=4", "run.checkpoint.every=2"}
	want, cfg := mustTrain(t, testConfig(t, inputs, settings...)), testConfig(t, inputs, settings...)
	cfg.Run.Checkpoint.ResumeFrom = filepath.Join(want.Dir, "checkpoint_000002")
	got := mustTrain(t, cfg)
	if auto := got.Record.Auto; !auto.FromCheckpoint || !maps.Equal(auto.Settings, want.Record.Auto.Settings) {
		t.Errorf("resumed with %+v, want %+v", auto, want.Record.Auto)
	}
	if got.Record.Strategy != want.Record.Strategy || weightsOf(t, got) != weightsOf(t, want) {
		t.Error("the resumed run differs")
	}
}

func TestAutoChoosesAgainOnFewerNodes(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	before, err := newTestCluster(t, autoStrategy, "run.checkpoint.every=2").train(t)
	must(t, err)
	c := &shrinkingCluster{testCluster: newTestCluster(t, autoStrategy, "scaling.min_nodes=1", "run.failure.max_failures=1", "run.processes.kill_grace=1s",
		"run.checkpoint.resume_from="+filepath.Join(before.Dir, "checkpoint_000002"))}
	var out strings.Builder
	r, err := Train(t.Context(), c.cfg, Options{Placer: c, Stdout: &out})
	must(t, err)
	auto := r.Record.Auto
	if auto.Mesh != "1x2" || auto.FromCheckpoint || auto.Settings["train.micro_batch"] != "2" ||
		r.Record.Strategy != record.Known(auto.Settings["scaling.sharding.strategy"]) || !strings.Contains(out.String(), "strategy: auto chose") {
		t.Errorf("chose %+v:\n%s", auto, &out)
	}
}

// mirrorSession has a second rank that sends the same values as the first.
type mirrorSession struct{ localSession }

func (mirrorSession) Exchange(_ context.Context, _ string, value []byte) ([][]byte, error) {
	return [][]byte{value, value}, nil
}

func TestRunnerResolvesAutoOverlap(t *testing.T) {
	for overlap, want := range map[string]string{"auto": "full", "basic": "basic"} {
		cfg := testConfig(t, newInputs(t), "scaling.num_workers=2", "scaling.sharding.overlap="+overlap)
		r := registeredRank{
			rank: &rank{
				session: mirrorSession{},
				start:   launcher.Start{World: 2},
				cfg:     &cfg,
				spec:    &spec{Open: derive.FindOpen(cfg, nil)},
				out:     t.Output(),
			},
			backend: &backend.Rank{Device: fakeDevice{room: cuda.Room{Total: 24 << 30}}},
		}
		work := train.Work{Model: cfg.Model, Data: cfg.Data}
		r.prefetch = r.newPrefetcher(t.Context(), work, modelUse{})
		l, err := r.chooseSettings(t.Context(), &work, train.RankEnv{HostRanks: 2, Sharding: cfg.Scaling.Layout()})
		must(t, err)
		if got := l.env.Sharding.Overlap; got != want {
			t.Errorf("overlap %s resolved to %s, want %s", overlap, got, want)
		}
	}
}

func TestOversizedSequenceIsRefusedBeforeTheDownload(t *testing.T) {
	var server hubtest.Hub
	endpoint := httptest.NewServer(&server)
	defer endpoint.Close()
	t.Setenv("HF_ENDPOINT", endpoint.URL)
	t.Setenv("HF_HUB_OFFLINE", "")
	t.Setenv("HF_HUB_CACHE", t.TempDir())
	repo := t.TempDir()
	// One block's activations take 1 MiB per token.
	writeFile(t, filepath.Join(repo, "config.json"), `{"model_type": "llama", "vocab_size": 300, "hidden_size": 16, "num_hidden_layers": 3,
 "num_attention_heads": 2, "intermediate_size": 65536, "max_position_embeddings": 1048576}`)
	writeFile(t, filepath.Join(repo, "model.safetensors"), "never read")
	_, err := server.Add("org/wide", repo, "")
	must(t, err)
	for _, strategy := range []string{"auto", "no_shard"} {
		cfg := testConfig(t, newInputs(t), "model=org/wide", "data.sequence_length=1048576", "scaling.sharding.strategy="+strategy)
		_, err = Train(t.Context(), cfg, Options{Stdout: t.Output()})
		wantError(t, err, 2, `^the run needs .*; the longest data.sequence_length that fits is \d+$`)
	}
	if configs, weights := server.Downloads("config.json"), server.Downloads("model.safetensors"); configs == 0 || weights > 0 {
		t.Errorf("%d downloads of the config and %d of the weights", configs, weights)
	}
}

// fakeDevice reports its memory and supports nothing else.
type fakeDevice struct {
	device.Device
	room cuda.Room
}

func (g fakeDevice) Info() device.Info        { return device.Info{Memory: g.room.Total} }
func (g fakeDevice) Room() (cuda.Room, error) { return g.room, nil }

// NCCL allocates after the budget is measured, so its estimate must not hide another process's memory.
func TestAutoBudgetExcludesMemoryOfOtherProcesses(t *testing.T) {
	const total, other = 40 << 30, 1 << 30
	cfg := testConfig(t, "")
	cfg.Scaling.Workers = 8
	choice := backend.ForProfile(hardware.ForGPU("NVIDIA A100-SXM4-40GB"))
	limits := choice.Limits(cfg.Scaling, meshOf(cfg.Scaling))
	own := limits.Overhead - choice.NCCLBytes(cfg.Scaling, meshOf(cfg.Scaling))
	r := registeredRank{
		rank:    &rank{session: localSession{}, start: launcher.Start{World: 1}, cfg: &cfg},
		choice:  choice,
		backend: &backend.Rank{Device: fakeDevice{room: cuda.Room{Total: total, Unused: total - other - own}}},
	}
	if got, err := r.smallestMemory(train.RankEnv{HostRanks: 1, DeviceMemory: limits}); err != nil || got.GPU != total-other {
		t.Errorf("budget %d, %v; want %d", got.GPU, err, total-other)
	}
}

func TestAutoBudgetIsCappedByFreeGPUMemory(t *testing.T) {
	const total, overhead = 24 << 30, 1 << 30
	cfg := testConfig(t, "")
	for free, want := range map[int64]int64{total - overhead/2: total, total / 2: total/2 + overhead} {
		r := registeredRank{
			rank:    &rank{session: localSession{}, start: launcher.Start{World: 1}, cfg: &cfg},
			choice:  backend.ForProfile(hardware.ForGPU("NVIDIA L4")),
			backend: &backend.Rank{Device: fakeDevice{room: cuda.Room{Total: total, Unused: free}}},
		}
		env := train.RankEnv{HostRanks: 1, DeviceMemory: &train.DeviceMemory{Overhead: overhead}}
		if got, err := r.smallestMemory(env); err != nil || got.GPU != want {
			t.Errorf("%d bytes free: budget %d, %v; want %d", free, got.GPU, err, want)
		}
	}
}
