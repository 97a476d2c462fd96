package data

import (
	"crypto/sha256"
	"fmt"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/promptfile"
)

// HeldOutDigest identifies which rows the split holds out: prompts by their content, and other documents by their positions.
// Unlike Fingerprint, it does not depend on the tokens or their packing. It is "" for documents that are not split.
func (d *Data) HeldOutDigest() string {
	h := sha256.New()
	switch {
	case d.Prompts != nil:
		for _, p := range d.Prompts.HeldOut {
			promptfile.Touch(p.Row)
			fmt.Fprintln(h, gjson.Get(p.Row, "@ugly").Raw)
			for _, image := range p.Images {
				h.Write(image.Hash[:])
			}
		}
	case d.held != nil && len(d.settings.Validation) == 0:
		for doc := range 8 * len(*d.held) {
			if d.held.Has(doc) {
				fmt.Fprintln(h, doc)
			}
		}
	default:
		return ""
	}
	return fmt.Sprintf("sha256:%x", h.Sum(nil))
}
