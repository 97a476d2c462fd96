package train

import (
	"cmp"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/train/loader"
	"github.com/gofsdp/gofsdp/model"
)

// minStandInParams is the size from which a random NF4 base has its scales rounded to bf16. Such a
// model only stands in for a pretrained one, so it must need the same memory. For a smaller one the
// difference is under 160 MB, and it keeps its exact scales.
const minStandInParams = 5e9

// hasBF16Scales decides model.AdapterSpec.BF16Scales for a model. Until the weights are downloaded, it
// trusts config.json. A run asks again once it has them, so a wrong dtype there changes no bit.
func hasBF16Scales(src model.Source, fresh bool) bool {
	standIn := src.Config.NumParams() >= minStandInParams
	switch {
	case fresh || src.Dir == "":
		return standIn
	case src.HasWeights:
		return loader.StoredInBF16(src.Dir)
	case src.WeightsErr != nil:
		return hfcache.DeclaredType(src.Dir) == hfcache.BFloat16
	}
	return standIn && cmp.Or(hfcache.DeclaredType(src.Dir), hfcache.BFloat16) == hfcache.BFloat16
}
