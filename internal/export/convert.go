package export

import (
	"context"
	"fmt"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/export/modelcard"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/model"
)

// convertModel writes the model in dir with another type. It serves runs that have an f32 export and no checkpoint.
func convertModel(ctx context.Context, dir, out string, o Options) error {
	if o.AdapterOnly || o.Base != "" {
		return fmt.Errorf("%s is a whole model; leave out --adapter and --base", dir)
	}
	dir, err := fetch.Dir(ctx, dir, "*")
	if err != nil {
		return err
	}
	if err := fetch.CheckUnused(dir+"/", hub.Options{Log: o.Log}); err != nil {
		return err
	}
	dtype, err := o.weightType(hfcache.BFloat16)
	if err != nil {
		return err
	}
	src, err := model.Resolve(dir + "/") // the slash excludes a built-in shape of that name
	if err != nil {
		return err
	}
	weights, err := hf.OpenWeights(dir, src.Config)
	if err != nil {
		return err
	}
	defer weights.Close()
	x := hf.Export{
		TokenizerConfig: o.tokenizerConfig(ctx, dir),

		Config: src.Config, Type: dtype, Stochastic: o.Rounding != "nearest", Merged: hf.IsMerged(dir),
		From: dir, Source: dir, Layout: weights.Layout(), Weight: untilDone(ctx, weights.Read),
	}
	if x.Layout.VisionBytes > 0 { // the encoder may have been trained, so it is rounded too
		read, err := peft.ReadWithTower(weights, src)
		if err != nil {
			return err
		}
		x.Layout.TrainedVision, x.Weight = true, untilDone(ctx, read)
	}
	if x.Extra, err = modelcard.ConvertedFiles(dir, dtype == safetensors.BF16, o.prompts); err != nil {
		return err
	}
	o.warnOfRuin(x.Extra)
	return checkpoint.WriteModel(ctx, out, x)
}
