package model

import (
	"math"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// The expected sines are those of transformers 5.24 at position 100,000.
func TestYaRNTablesMatchTransformers(t *testing.T) {
	testtier.Long(t)
	const position, yarn = 100_000, `"rope_type": "yarn", "factor": 4.0, "original_max_position_embeddings": 32768`
	qwen3 := func(more string) string {
		return with(leastQwen3, `"rope_theta": 1e6`, `"rope_scaling": {`+yarn+more+`}`)
	}
	hybrid := strings.NewReplacer(`"rope_type": "default"`, yarn, "1e7", "1e6", "262144", "32768").Replace(qwen35Text)
	for file, want := range map[string][5]float64{
		qwen3(""): {1.134557, 0.5719906, -0.6465344, -0.8669306, 0.8092853},
		qwen3(`, "truncate": false, "beta_fast": 16, "beta_slow": 2`): {1.134557, 1.134096, 0.1388662, -0.6236942, 0.8092853},
		qwen3(`, "mscale": 2.0, "mscale_all_dim": 0.5`):               {1.190193, 0.6000395, -0.6782388, -0.9094427, 0.8489707},
		qwen3(`, "attention_factor": 1.5`):                            {1.494636, 0.7535251, -0.8517271, -1.142071, 1.066131},
		hybrid:                                                        {1.134557, 1.068405, 1.112687, -1.090455, 0.8092853},
	} {
		c, err := ParseConfig([]byte(file), "config.json")
		if err != nil {
			t.Fatal(err)
		}
		if again, err := ParseConfig(c.JSON(), "export"); err != nil || again != c || c.MaxPositions != 4*32768 {
			t.Errorf("read %+v\nand from its export %+v, %v", c, again, err)
		}
		_, sin := c.RopeTables(position + 1)
		n := c.rotarySize() / 2
		for i, sixteenths := range []int{5, 7, 8, 9, 12} {
			if got := float64(sin[position*n+n*sixteenths/16]); math.Abs(got-want[i]) > 1e-4 {
				t.Errorf("%+v, pair %d: got %v, want %v", c.YaRN, n*sixteenths/16, got, want[i])
			}
		}
	}
}
