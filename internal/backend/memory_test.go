package backend

import (
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
)

func TestGPUOverheadOfAllToAll(t *testing.T) {
	for _, c := range []struct {
		name, kind   string
		major, nodes int
		mesh         fsdp.Mesh
		wantMiB      int64
	}{
		{"one rank", CUDA, 8, 1, fsdp.Mesh{}, 0},
		{"one node", CUDA, 8, 1, fsdp.Mesh{Within: 4}, 8 * 3 * 12},
		{"one GPU per node", CUDA, 8, 4, fsdp.Mesh{Across: 4, Within: 1}, 8 * 4},
		{"two axes", CUDA, 8, 4, fsdp.Mesh{Across: 4, Within: 4}, 8 * (3*12 + 4)},
		{"flat mesh", CUDA, 8, 1024, fsdp.Mesh{Within: 4096}, 8 * (3*12 + 4)},
		{"NVLink", CUDA, 9, 1, fsdp.Mesh{Within: 8}, 32 * 7 * 12},
		{"simulator", Sim, 8, 1, fsdp.Mesh{Within: 4}, 0},
	} {
		total := func(compress fsdp.Compression) (bytes int64) {
			s := config.Scaling{Workers: c.mesh.Size(), Nodes: c.nodes}
			s.Sharding.Compress = compress
			for _, row := range ForProfile(c.kind, c.major).GPUOverhead(s, c.mesh) {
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
