package bench

import (
	"io"
	"os"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
)

// compressionCases are the configurations of BenchmarkNetworkCompression. The first is the baseline,
// and the second is paired with FSDP2.
var compressionCases = []struct {
	name     string
	compress fsdp.Compression
}{
	{"bf16", fsdp.Compression{}},
	{"int8", fsdp.Compression{Weights: "int8", Gradients: "int8"}},
	{"int4+int8", fsdp.Compression{Weights: "int4", Gradients: "int8"}},
}

// unlimitedRoundsFactor multiplies the rounds on the unlimited link, where steps are short and noisy.
const unlimitedRoundsFactor = 5

// BenchmarkNetworkCompression compares compressed collectives with bf16; see bench/README.md.
func BenchmarkNetworkCompression(b *testing.B) {
	for b.Loop() {
		runCompressionBenchmark(b, *networkCommandLine, os.Stdout)
	}
}

func TestNetworkCompressionBenchmark(t *testing.T) {
	steps := runCompressionBenchmark(t, *smallNetworkFlags(t), t.Output())
	// Per parameter, bf16 sends 32 bits of weight and gradient. The limits leave room for scales and headers.
	for i, bits := range []float64{32, 16, 12} {
		step, baseline := steps[i][0], steps[0][0]
		if ratio := step.bytes / baseline.bytes; ratio < bits/32 || ratio > bits/32+0.1 {
			t.Errorf("%s sent %.3f of the baseline's bytes, want a little over %.3f", compressionCases[i].name, ratio, bits/32)
		}
		if step.rate != baseline.rate {
			t.Errorf("%s ran at %.0f bytes per second, and the baseline at %.0f", compressionCases[i].name, step.rate, baseline.rate)
		}
	}
}

// runCompressionBenchmark returns the steps on the tenfold link, by case and round.
func runCompressionBenchmark(t testing.TB, f networkFlags, out io.Writer) [][]linkStep {
	f.precision, f.reduce = "bf16", "bf16"
	n := newNetworkBenchmark(t, &f, out)
	pairs := []*rankPair{n.gofsdp}
	for i, c := range compressionCases {
		if i > 0 {
			pairs = append(pairs, n.startGofsdp())
		}
		n.base.Compress = c.compress
		pairs[i].load(c.name, rankRequest{Settings: &n.settings, Options: &n.plan("shard_optimizer").Options})
	}
	unlimited := n.alternate("unlimited", 0, unlimitedRoundsFactor*f.rounds, pairs...)
	rate := unlimited[0][0].bytes / (transferRatios["tenfold"] * medianSeconds(unlimited[0]))
	tenfold := n.alternate("tenfold", rate, f.rounds, pairs...)
	for i := 1; i < len(pairs); i++ {
		n.printf("=> %s, step time over bf16 on the unlimited link: %s", pairs[i].name, formatRatios(unlimited[i], unlimited[0]))
		n.printf("=> %s, speedup over bf16 on the tenfold link: %s", pairs[i].name, formatRatios(tenfold[0], tenfold[i]))
	}
	n.comparePyTorch(pairs[1], "tenfold", rate)
	n.printLossError()
	return tenfold
}
