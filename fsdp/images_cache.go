package fsdp

import (
	"unsafe"

	"github.com/gofsdp/gofsdp/device"
)

// FeatureCache is an ImageSource that keeps a frozen vision encoder's outputs in host memory. The engine then neither
// decodes nor encodes those images again. It changes no result. id is the first of an image or a pair of frames.
type FeatureCache interface {
	ImageSource
	// Features returns the buffer that KeepFeatures gave for an image, or nil.
	Features(id int32) []byte
	// KeepFeatures returns a buffer of that size, which the engine fills at once, or nil to keep nothing.
	KeepFeatures(id int32, size int) []byte
}

// FeatureBytes returns the size of a frozen vision encoder's outputs for that many tokens. It is 0 if the plan has none.
func (p *Plan) FeatureBytes(tokens int64) int64 {
	if !p.hasImages() || p.Images.Train || p.hasTowerUnits() {
		return 0
	}
	return tokens * int64(p.Images.Vision.Outputs()*p.Model.Hidden) * p.Type.Size()
}

// restoreFeatures copies an image's features from the cache to towerPlan.encoded, if it has them.
func (e *Engine) restoreFeatures(g imageGrid) (restored bool, _ error) {
	cache, ok := e.images.source.(FeatureCache)
	if !ok {
		return false, nil
	}
	kept := cache.Features(g.first)
	return kept != nil, e.stageFeatures(g, kept, func(host, part []byte, staged, on device.Tensor) error {
		copy(host, part)
		return e.move(staged, on)
	})
}

// storeFeatures offers the features in towerPlan.encoded to the cache.
func (e *Engine) storeFeatures(g imageGrid) error {
	cache, ok := e.images.source.(FeatureCache)
	size := e.Plan.FeatureBytes(int64(g.tokens()))
	if !ok || size == 0 {
		return nil
	}
	return e.stageFeatures(g, cache.KeepFeatures(g.first, int(size)), func(host, part []byte, staged, on device.Tensor) error {
		err := e.move(on, staged)
		copy(part, host)
		return err
	})
}

// stageFeatures calls pass for each chunk of an image's features, unless kept is nil. host is the bytes of staged,
// and part the chunk's place in kept.
func (e *Engine) stageFeatures(g imageGrid, kept []byte, pass func(host, part []byte, staged, on device.Tensor) error) error {
	if kept == nil {
		return nil
	}
	for _, encoded := range e.Plan.tower.encoded {
		err := e.stage(encoded.Slice(0, int64(g.tokens()*e.Plan.Model.Hidden)), func(staged, on device.Tensor, _ int64) error {
			n := staged.Bytes()
			part := kept[:n]
			kept = kept[n:]
			return pass(unsafe.Slice((*byte)(staged.Pointer()), n), part, staged, on)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
