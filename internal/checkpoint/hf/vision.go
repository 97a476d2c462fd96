package hf

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/vision"
)

// Vision checks that the files have the vision encoder v for a decoder of that hidden size. It returns
// a function like Read for the encoder's parameters, which is valid until Close.
func (w *Weights) Vision(v model.Vision, hidden int) (read func(param string, first int, dst []float32), _ error) {
	if w.layout.VisionBytes == 0 {
		return nil, errors.New("the weights have no vision encoder, which images need; use the original multimodal model")
	}
	tensors := map[string]safetensors.Tensor{}
	for _, t := range w.copied {
		tensors[t.Name] = t
	}
	var errs []error
	for _, p := range vision.Params(v, hidden) {
		switch t, ok := tensors[p.Name]; {
		case !ok:
			errs = append(errs, fmt.Errorf("tensor %s is missing, expected with the shape %v", w.layout.Name(p.Name), p.Shape))
		case !slices.Equal(t.Shape, shapeOf(p)) || !floats.Readable(t.DType):
			errs = append(errs, fmt.Errorf("%s: tensor %s is %s %v, expected F32, BF16 or F16 with the shape %v", t.File, w.layout.Name(t.Name), t.DType, t.Shape, p.Shape))
		}
	}
	if len(errs) > 0 {
		return nil, fmt.Errorf("the vision encoder's weights do not match config.json's vision_config:\n%w", errors.Join(errs[:min(len(errs), maxErrors)]...))
	}
	return func(param string, first int, dst []float32) { decode(tensors[param], first, dst) }, nil
}

// limitImages sets the pixel limits in the processor's files, copied from dir, to those of training, if
// the tokenizer's settings record them.
func (files companions) limitImages(read pixels.FileReader, dir string) error {
	var tokens int
	config, _ := files.object(tokenizerConfigFile) // nil if there is none
	if json.Unmarshal(config[hfcache.ImageTokensKey], &tokens) != nil || tokens < 1 {
		return nil
	}
	p, err := pixels.ReadProcessor(read, dir)
	if err != nil {
		return err
	}
	limited, err := p.TrainedFiles(read, dir, tokens, config)
	maps.Copy(files, limited)
	return err
}
