package backend

import (
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
)

const l4, l40s = "NVIDIA L4", "NVIDIA L40S"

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
		{"no peer access", CUDA, l4, 8, 4, fsdp.Mesh{Across: 4, Within: 4}, 0},
		{"simulator", Sim, l40s, 8, 1, fsdp.Mesh{Within: 4}, 0},
	} {
		total := func(compress fsdp.Compression) (bytes int64) {
			s := config.Scaling{Workers: c.mesh.Size(), Nodes: c.nodes}
			s.Sharding.Compress = compress
			for _, row := range ForProfile(c.kind, c.gpu, c.major).GPUOverhead(s, c.mesh) {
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
		s, gpu := config.Scaling{Workers: c.mesh.Size(), Nodes: c.nodes}, ForProfile(CUDA, c.gpu, 8)
		base := gpu.Limits(s, c.mesh).Besides
		s.Sharding.Strategy = string(fsdp.Pipeline)
		if got := gpu.Limits(s, c.mesh).Besides - base; got != c.wantMiB<<20 {
			t.Errorf("%s: a pipeline adds %d MiB, want %d", c.name, got>>20, c.wantMiB)
		}
	}
}
