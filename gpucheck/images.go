package gpucheck

import (
	"hash/crc32"
	"math/rand/v2"
	"strings"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/model"
)

// checkVision is a small vision encoder with a deepstack merger. It has the head size of the
// largest published one, 72, which GPUs pad.
var checkVision = model.Vision{
	Layers: 1, Hidden: 72, Heads: 1, MLP: 64, Channels: 3, PatchSize: 2, TemporalPatchSize: 2, MergeSize: 2, PositionGrid: 4,
	RopeTheta: 10000, Deepstack: 1, RopeSections: [3]int{8, 4, 4},
}

// imageHeight is the height of randomImages, in tokens.
const imageHeight = 2

// randomImages is an fsdp.ImageSource with an endless supply of random images of one size.
type randomImages struct {
	first  int32
	tokens int
}

// imagesWithin returns the options for images that leave one of that many rows to text.
func imagesWithin(rows int) fsdp.Images {
	return fsdp.Images{Vision: checkVision, MaxTokens: (rows - 1) / imageHeight * imageHeight}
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
	return e.WriteVision(func(param string, first int, dst []float32) {
		mean := 0.0
		if strings.Contains(param, "norm") && strings.HasSuffix(param, "weight") {
			mean = 1
		}
		fillNormal(dst, uint64(crc32.ChecksumIEEE([]byte(param)))+uint64(first), mean, 0.05)
	})
}

func fillNormal(dst []float32, seed uint64, mean, std float64) {
	rng := rand.New(rand.NewPCG(seed, 5))
	for i := range dst {
		dst[i] = float32(mean + std*rng.NormFloat64())
	}
}
