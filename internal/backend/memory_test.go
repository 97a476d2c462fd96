package backend

import (
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

const l4, l40s = "NVIDIA L4", "NVIDIA L40S"

const a100, a800, h100 = "NVIDIA A100-SXM4-40GB", "NVIDIA A800-SXM4-80GB", "NVIDIA H100 80GB HBM3"

// choiceOf returns GPUs with the link that their name suggests.
func choiceOf(kind, gpu string, major int) Choice {
	p := hardware.ForGPUs(hardware.GPUs{Name: gpu, Major: major})
	p.Standalone = true
	c := ForProfile(p)
	c.Kind = kind
	return c
}

// The figures are in MiB per communicator. Connections and the proxy's buffer give the 544 MiB that
// NVIDIA/nccl#964 measured for two A100s; that version packed the channels' tables.
func TestNCCLMemoryByLinkAndCard(t *testing.T) {
	const tables, proxy = 196, 256
	for _, c := range []struct {
		name, gpu    string
		major, ranks int
		variable     string
		want         int64
	}{
		{"PCIe", l4, 8, 4, "", 147},
		{"two A100s", a100, 8, 2, "", 544 + tables},
		{"eight A100s", a100, 8, 8, "", 576 + proxy + tables},
		{"eight links", a800, 8, 4, "", 384 + proxy/2 + 100},
		{"NVLS", h100, 9, 8, "", 576 + proxy + tables + 256 + 34},
		{"NVLS turned off", h100, 9, 8, "NCCL_NVLS_ENABLE=0", 576 + proxy + tables},
		{"larger FIFOs", a100, 8, 8, "NCCL_BUFFSIZE=8388608", 768 + proxy + tables},
		{"fewer channels", a100, 8, 8, "NCCL_MAX_NCHANNELS=8", 192 + proxy/4 + 52},
		{"more thread blocks", a100, 8, 8, "NCCL_MIN_CTAS=32", 768 + proxy + tables},
		{"no peer access", a100, 8, 8, "NCCL_P2P_LEVEL=LOC", 147},
		{"more channels", a100, 8, 8, "NCCL_MIN_NCHANNELS=32", 768 + proxy + tables},
	} {
		t.Run(c.name, func(t *testing.T) {
			if name, value, ok := strings.Cut(c.variable, "="); ok {
				t.Setenv(name, value)
			}
			s := config.Scaling{Workers: c.ranks, Nodes: 1}
			if got := sum(choiceOf(CUDA, c.gpu, c.major).ncclBuffers(s, fsdp.Mesh{Within: c.ranks})) / 2 >> 20; got != c.want {
				t.Errorf("got %d MiB, want %d", got, c.want)
			}
		})
	}
}

func TestNCCLMemoryIncludesCodeAndStacks(t *testing.T) {
	s, mesh := config.Scaling{Workers: 2, Nodes: 1}, fsdp.Mesh{Within: 2}
	for want, c := range map[int64]Choice{
		42 + 56: choiceOf(CUDA, l4, 8), 42 + 104: choiceOf(CUDA, a100, 8), 93 + 244: choiceOf(CUDA, h100, 9), 0: choiceOf(Sim, l4, 8),
	} {
		if got := (c.NCCLBytes(s, mesh) - sum(c.ncclBuffers(s, mesh))) >> 20; got != want {
			t.Errorf("%s: got %d MiB, want %d", c.gpuName(), got, want)
		}
	}
}

func TestEFAPluginEnlargesNCCLMemory(t *testing.T) {
	t.Setenv("NCCL_MAX_NCHANNELS", "2") // of the client, not of the cluster
	p, err := hardware.Load("p5.48xlarge")
	got := sum(ForProfile(p).ncclBuffers(config.Scaling{Workers: 8, Nodes: 1}, fsdp.Mesh{Within: 8})) / 2 >> 20
	if want := int64(768 + 256 + 196 + 1024 + 34); err != nil || got != want {
		t.Errorf("got %d MiB per communicator, want %d (%v)", got, want, err)
	}
}

func TestOverheadNamesVariablesThatChangeIt(t *testing.T) {
	t.Setenv("NCCL_MAX_NCHANNELS", "8")
	rows := choiceOf(CUDA, h100, 9).GPUOverhead(config.Scaling{Workers: 2, Nodes: 1}, fsdp.Mesh{Within: 2})
	if got := rows[len(rows)-1].Use; got != "2 NCCL communicators over NVLink, with NCCL_MAX_NCHANNELS=8" {
		t.Errorf("the last row is %q", got)
	}
}

func TestNodesOnOneMachineAreJoinedByNVLink(t *testing.T) {
	gpus := &GPUs{Report: cuda.Report{Devices: slices.Repeat([]cuda.Properties{{Name: a100, Major: 8}}, 8)}}
	gpus.links.Store(4, hardware.NVLink)
	estimate := func(nodes int) int64 {
		return gpus.For(CUDA).NCCLBytes(config.Scaling{Workers: 8, Nodes: nodes}, fsdp.Mesh{Across: 2, Within: 4})
	}
	here := estimate(2)
	if want := estimate(1); here != want {
		t.Errorf("two nodes on this machine get %d bytes, want the %d of one", here, want)
	}
	gpus.Report.Devices = gpus.Report.Devices[:4]
	if apart := estimate(2); apart >= here {
		t.Errorf("two machines get %d bytes, want less than %d", apart, here)
	}
}

func TestGPUOverheadOfAllToAll(t *testing.T) {
	for _, c := range []struct {
		name, kind, gpu string
		major, nodes    int
		mesh            fsdp.Mesh
		wantMiB         int64
	}{
		{"one rank", CUDA, l40s, 8, 1, fsdp.Mesh{}, 0},
		{"one node", CUDA, l40s, 8, 1, fsdp.Mesh{Within: 4}, 2 * 3 * 12},
		{"one GPU per node", CUDA, l40s, 8, 4, fsdp.Mesh{Across: 4, Within: 1}, 8 * 4},
		{"two axes", CUDA, l40s, 8, 4, fsdp.Mesh{Across: 4, Within: 4}, 2*3*12 + 8*4},
		{"flat mesh", CUDA, l40s, 8, 1024, fsdp.Mesh{Within: 4096}, 2*3*12 + 8*4},
		{"NVLink", CUDA, "NVIDIA H100 80GB HBM3", 9, 1, fsdp.Mesh{Within: 8}, 32 * 7 * 12},
		{"NVLink on Ampere", CUDA, "NVIDIA A100-SXM4-40GB", 8, 1, fsdp.Mesh{Within: 8}, 32 * 7 * 12},
		{"eight links", CUDA, a800, 8, 1, fsdp.Mesh{Within: 4}, 16 * 3 * 12},
		{"two axes on one node", CUDA, a100, 8, 1, fsdp.Mesh{Across: 2, Within: 4}, 32 * (1 + 3) * 12},
		{"no peer access", CUDA, l4, 8, 4, fsdp.Mesh{Across: 4, Within: 4}, 0},
		{"simulator", Sim, l40s, 8, 1, fsdp.Mesh{Within: 4}, 0},
	} {
		total := func(compress fsdp.Compression) (bytes int64) {
			s := config.Scaling{Workers: c.mesh.Size(), Nodes: c.nodes}
			s.Sharding.Compress = compress
			for _, row := range choiceOf(c.kind, c.gpu, c.major).GPUOverhead(s, c.mesh) {
				bytes += row.Bytes
			}
			return bytes
		}
		base := total(fsdp.Compression{})
		if got := total(fsdp.Compression{Gradients: "int8"}) - base; got != c.wantMiB<<20 {
			t.Errorf("%s: compressed gradients add %d MiB, want %d", c.name, got>>20, c.wantMiB)
		}
		if got := total(fsdp.Compression{Weights: "int8", Gradients: "none"}) - base; got != 0 {
			t.Errorf("%s: compressed weights add %d bytes, want 0", c.name, got)
		}
	}
}

func TestGPUOverheadOfPipeline(t *testing.T) {
	for _, c := range []struct {
		name, gpu string
		nodes     int
		mesh      fsdp.Mesh
		wantMiB   int64
	}{
		{"one rank", l40s, 1, fsdp.Mesh{}, 0},
		{"one neighbor", l40s, 1, fsdp.Mesh{Within: 2}, 2 * 12},
		{"an all-to-all reaches more than the neighbors", l40s, 2, fsdp.Mesh{Within: 8}, 2*3*12 + 8*4},
		{"a ring per node", l40s, 2, fsdp.Mesh{Across: 2, Within: 2}, 2 * 12},
		{"no peer access", l4, 2, fsdp.Mesh{Within: 8}, 0},
	} {
		s, gpu := config.Scaling{Workers: c.mesh.Size(), Nodes: c.nodes}, choiceOf(CUDA, c.gpu, 8)
		base := gpu.Limits(s, c.mesh).Overhead
		s.Sharding.Strategy = string(fsdp.Pipeline)
		if got := gpu.Limits(s, c.mesh).Overhead - base; got != c.wantMiB<<20 {
			t.Errorf("%s: a pipeline adds %d MiB, want %d", c.name, got>>20, c.wantMiB)
		}
	}
}
