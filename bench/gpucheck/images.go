package gpucheck

import (
	"hash/crc32"
	"math/rand/v2"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/vision"
	"github.com/gofsdp/gofsdp/model/visionfamily"
)

// checkVision is a small vision encoder with a deepstack merger. It has the head size of the
// largest published one, 72, which GPUs pad.
var checkVision = model.Vision{
	Layers: 1, Hidden: 72, Heads: 1, MLP: 64, Channels: 3, PatchSize: 2, TemporalPatchSize: 2, MergeSize: 2, PositionGrid: 4,
	RopeTheta: 10000, Deepstack: 1, RopeSections: [3]int{8, 4, 4},
}

// windowedVision is a small encoder of Qwen2.5-VL, with one windowed block. Like the published one, it has
// heads of size 80 and an MLP whose width is no multiple of 8.
var windowedVision = model.Vision{
	Family: visionfamily.Qwen25VL, Layers: 1, Hidden: 80, Heads: 1, MLP: 60, Channels: 3, PatchSize: 2, TemporalPatchSize: 2, MergeSize: 2,
	RopeTheta: 10000, Window: 2, RopeSections: [3]int{8, 12, 12},
}

// towerAdapters returns the LoRA modules of o's vision encoder, if that trains.
func towerAdapters(o fsdp.Options) (modules []model.AdapterModule) {
	if !o.Images.Train {
		return nil
	}
	for _, l := range vision.Linears(o.Images.Vision, o.Model.Hidden) {
		modules = append(modules, model.AdapterModule{Name: l.Name, In: l.In, Out: l.Out, Rank: 8, Scale: 2})
	}
	return modules
}

// imageHeight is the height of randomImages, in tokens.
const imageHeight = 2

// randomImages is an fsdp.ImageSource with an endless supply of random images of one size.
type randomImages struct {
	first  int32
	tokens int
}

// imagesWithin returns the options for images that leave one of that many rows to text.
func imagesWithin(v model.Vision, rows int) fsdp.Images {
	return fsdp.Images{Vision: v, MaxTokens: (rows - 1) / imageHeight * imageHeight}
}

func imagesOf(p *fsdp.Plan) randomImages {
	return randomImages{int32(p.Model.Vocab), p.Images.MaxTokens}
}

func (s randomImages) Grid(id int32) (first int32, rows, columns int, ok bool) {
	return id - (id-s.first)%int32(s.tokens), imageHeight, s.tokens / imageHeight, true
}

func (randomImages) Patches(id int32, dst []float32) error {
	fillNormal(dst, uint64(id), 0, 0.5)
	return nil
}

func (randomImages) Prefetch([]int32) {}

// insert overwrites the start of a sequence with the image that its first token selects.
func (s randomImages) insert(sequence []int32) {
	for i := range s.tokens {
		sequence[1+i] = s.first + sequence[0]*int32(s.tokens) + int32(i)
	}
}

// setImages gives an engine whose plan has images a random vision encoder and its source.
func setImages(e *fsdp.Engine) error {
	if e.Plan.Images.MaxTokens == 0 {
		return nil
	}
	e.SetImages(imagesOf(e.Plan))
	weights := map[string][]float32{}
	for _, p := range vision.Params(e.Plan.Images.Vision, e.Plan.Model.Hidden) {
		mean := 0.0
		if p.Init == model.One {
			mean = 1
		}
		weights[p.Name] = make([]float32, p.Len())
		fillNormal(weights[p.Name], uint64(crc32.ChecksumIEEE([]byte(p.Name))), mean, 0.05)
	}
	for _, p := range e.Plan.Trainable() {
		if w, ok := weights[p.Name]; ok {
			first, n := e.Owned(p.Name)
			if err := e.WriteOwned(p.Name, first, w[first:][:n]); err != nil {
				return err
			}
		}
	}
	return e.WriteVision(func(param string, first int, dst []float32) { copy(dst, weights[param][first:]) })
}

func fillNormal(dst []float32, seed uint64, mean, std float64) {
	rng := rand.New(rand.NewPCG(seed, 5))
	for i := range dst {
		dst[i] = float32(mean + std*rng.NormFloat64())
	}
}
