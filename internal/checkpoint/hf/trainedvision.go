package hf

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/vision"
)

// splitSource divides the source's tensors outside the decoder into the parameters that x.Weight supplies and
// the tensors that the export copies.
func (x *Export) splitSource(source *Weights) (trained []model.Param, copied []safetensors.Tensor, _ error) {
	if !x.Layout.TrainedVision {
		return nil, source.copied, nil
	}
	v, err := model.ParseVision(x.reader(x.Source)(hfcache.ConfigFile), filepath.Join(x.Source, hfcache.ConfigFile))
	if err != nil {
		return nil, nil, err
	}
	if _, err := source.Vision(v, x.Config.Hidden); err != nil {
		return nil, nil, fmt.Errorf("%s: %w", x.Source, err)
	}
	trained = vision.Params(v, x.Config.Hidden)
	copied = slices.DeleteFunc(slices.Clone(source.copied), func(t safetensors.Tensor) bool {
		return slices.ContainsFunc(trained, func(p model.Param) bool { return p.Name == t.Name })
	})
	return trained, copied, nil
}
