//go:build cgo && (amd64 || arm64)

package cpu

// #include "recurrence.h"
import "C"

import (
	"math"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/base/rowtree"
)

// validLinks returns Links for a kernel with that many slots, or an error if it cannot index by them.
func validLinks(op string, links device.Tensor, seqLen, depth int) (*C.gk_link, error) {
	if i, low, high := rowtree.Invalid(links.I32(), seqLen, depth); i >= 0 {
		return nil, &device.IndexError{Op: op, Operand: "Links", Index: i, Value: links.I32()[i], Low: low, High: high}
	}
	return (*C.gk_link)(links.Pointer()), nil
}

// validRagged returns the rows of a decoding operation, or an error if a kernel cannot index by them.
func validRagged(op string, cached, slot, draft device.Tensor, slots, cacheLen int) (C.gk_ragged, error) {
	err := inside(op, "Cached", cached, 0, math.MaxInt32)
	if err == nil {
		err = inside(op, "Slot", slot, 0, slots-1)
	}
	return C.gk_ragged{
		cached: intsAt(cached), slot: intsAt(slot), draft: intsAt(draft), rows: C.int64_t(slot.Len), cache_len: C.int64_t(cacheLen),
	}, err
}
