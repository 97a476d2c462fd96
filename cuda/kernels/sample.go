package kernels

import (
	"reflect"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	args := reflect.TypeFor[sampleArgs]()
	registerKernels([]Kernel{
		{Name: "sample_parts_f32", Module: "sample", Args: args, Threads: 32 * sampleWarps, Blocks: 6},
		{Name: "sample_pick_f32", Module: "sample", Args: args, Threads: 32, Blocks: 16},
		{Name: "sample_nucleus_f32", Module: "sample", Args: args, Threads: 32 * nucleusWarps, Blocks: 2},
	})
	registerOp(sample)
}

const (
	sampleWarps  = 4  // per block of sample_parts; each handles one chunk
	nucleusWarps = 16 // per row
)

type sampleArgs struct {
	logits, temperature, uniform, parts, token, logProb, entropy uint64
	topP, modelLogProb                                           uint64
	vocab, chunks                                                int32
}

func sample(o *device.Sample) ([]Launch, error) {
	rows, chunks := ceilDiv(o.Rows, 1), ceilDiv(o.Vocab, device.SampleChunk)
	args := packArgs(sampleArgs{
		addr(o.Logits), addr(o.Temperature), addr(o.Uniform), addr(o.Parts), addr(o.Token), addr(o.LogProb), addr(o.Entropy),
		addr(o.TopP), addr(o.ModelLogProb), int32(o.Vocab), int32(chunks),
	})
	parts := launch1D(entryName("sample_parts", o.Logits.Type), rows, 32*sampleWarps, args)
	parts.Grid[1] = ceilDiv(int(chunks), sampleWarps)
	launches := []Launch{parts, launch1D(entryName("sample_pick", o.Logits.Type), rows, 32, args)}
	if !o.TopP.Absent() {
		launches = append(launches, launch1D(entryName("sample_nucleus", o.Logits.Type), rows, 32*nucleusWarps, args))
	}
	return launches, nil
}
