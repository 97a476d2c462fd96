package pixels

import (
	"encoding/json"
	"fmt"
	"image"
	"math"
)

// Processor holds the settings of a model's image processor.
type Processor struct {
	PatchSize         int // pixels per side of a patch
	MergeSize         int // patches per side of a token
	TemporalPatchSize int // copies of the image in a patch
	// MinPixels and MaxPixels bound the area of a resized image.
	MinPixels, MaxPixels int
	Mean, Std            [3]float64 // of values from 0 to 1
}

// tokenSide is the number of pixels per side of a token.
func (p Processor) tokenSide() int { return p.PatchSize * p.MergeSize }

// MaxTokens returns MaxPixels in tokens.
func (p Processor) MaxTokens() int { return p.MaxPixels / (p.tokenSide() * p.tokenSide()) }

// WithMaxTokens lowers the pixel limits to n tokens, if they are higher.
func (p Processor) WithMaxTokens(n int) Processor {
	if n <= p.MaxTokens() {
		p.MaxPixels = n * p.tokenSide() * p.tokenSide()
		p.MinPixels = min(p.MinPixels, p.MaxPixels)
	}
	return p
}

// WithMinTokens replaces the lower pixel limit by n tokens, up to the upper one. 0 keeps it.
func (p Processor) WithMinTokens(n int) Processor {
	if n > p.MaxTokens() {
		p.MinPixels = p.MaxPixels
	} else if n > 0 {
		p.MinPixels = n * p.tokenSide() * p.tokenSide()
	}
	return p
}

// MinTokensKey, in tokenizer_config.json, is the data.images.min_tokens that a model was trained with.
const MinTokensKey = "gofsdp_image_min_tokens"

// RecordedTokens returns the value of MinTokensKey or hfcache.ImageTokensKey, or 0 if it is missing or malformed.
func RecordedTokens(tokenizerConfig map[string]json.RawMessage, key string) (tokens int) {
	if json.Unmarshal(tokenizerConfig[key], &tokens) != nil {
		return 0
	}
	return max(tokens, 0)
}

// maxAspectRatio is the limit of transformers, which would refuse such an image when the model is served.
const maxAspectRatio = 200

// UnscaledGrid is Grid without the pixel limits: it only rounds each side to whole tokens.
func (p Processor) UnscaledGrid(width, height int) (rows, columns int) {
	side := float64(p.tokenSide())
	return int(math.RoundToEven(float64(height) / side)), int(math.RoundToEven(float64(width) / side))
}

// Grid returns the rows and columns of tokens of an image, by transformers' smart_resize. An image that
// is enlarged, or very narrow, can exceed MaxPixels through rounding.
func (p Processor) Grid(width, height int) (rows, columns int, err error) {
	if max(width, height) > maxAspectRatio*min(width, height) {
		return 0, 0, fmt.Errorf("the image has %dx%d pixels, an aspect ratio above %d; crop or pad it", width, height, maxAspectRatio)
	}
	w, h, side := float64(width), float64(height), float64(p.tokenSide())
	rows, columns = p.UnscaledGrid(width, height)
	r, c := float64(rows), float64(columns)
	if area := r * c * side * side; area > float64(p.MaxPixels) {
		shrink := math.Sqrt(h * w / float64(p.MaxPixels))
		r, c = max(math.Floor(h/shrink/side), 1), max(math.Floor(w/shrink/side), 1)
	} else if area < float64(p.MinPixels) {
		grow := math.Sqrt(float64(p.MinPixels) / (h * w))
		r, c = math.Ceil(h*grow/side), math.Ceil(w*grow/side)
	}
	return int(r), int(c), nil
}

// Patches decodes, resizes and normalizes an image, and writes transformers' pixel_values to dst:
// [rows, columns, MergeSize, MergeSize, 3, TemporalPatchSize, PatchSize, PatchSize], with the rows and
// columns of Grid. dst must have that size. Patches is safe for concurrent use.
func (p Processor) Patches(dst []float32, file []byte) error {
	return decode(file, func(h header, m image.Image) error {
		rows, columns, err := p.Grid(h.width, h.height)
		if err != nil {
			return err
		}
		width, height := columns*p.tokenSide(), rows*p.tokenSide()
		if n := 3 * p.TemporalPatchSize * width * height; len(dst) != n {
			panic(fmt.Sprintf("pixels: the patches have %d values, but the destination has %d", n, len(dst)))
		}
		p.writePatches(dst, h.resized(m, width, height))
		return nil
	})
}

// PatchesIn is Patches for an image that is stretched to this grid of tokens.
func (p Processor) PatchesIn(dst []float32, file []byte, rows, columns int) error {
	return decode(file, func(h header, m image.Image) error {
		p.writePatches(dst, h.resized(m, columns*p.tokenSide(), rows*p.tokenSide()))
		return nil
	})
}

// writePatches takes an image, which it repeats, or the frames of one temporal patch.
func (p Processor) writePatches(dst []float32, frames ...*rgb) {
	var normalized [3][256]float32
	for c := range normalized {
		mean, std := float32(float32(p.Mean[c])*255), float32(p.Std[c])*255 // rounded as in transformers
		for v := range normalized[c] {
			normalized[c][v] = (float32(v) - mean) / std
		}
	}
	size, columns := p.PatchSize, frames[0].width/p.tokenSide()
	for patch := 0; len(dst) > 0; patch++ {
		token, within := patch/(p.MergeSize*p.MergeSize), patch%(p.MergeSize*p.MergeSize)
		top, left := token/columns*p.tokenSide()+within/p.MergeSize*size, token%columns*p.tokenSide()+within%p.MergeSize*size
		for c := range normalized {
			var frame []float32
			for _, m := range frames {
				frame, dst = dst[:size*size], dst[size*size:]
				for y := range size {
					src := m.row(top + y)[3*left+c:]
					for x := range size {
						frame[y*size+x] = normalized[c][src[3*x]]
					}
				}
			}
			for range p.TemporalPatchSize - len(frames) {
				dst = dst[copy(dst, frame):]
			}
		}
	}
}
