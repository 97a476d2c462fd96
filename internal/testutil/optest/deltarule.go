package optest

import "github.com/gofsdp/gofsdp/device"

// UnsupportedDeltaRule reports whether op is a delta rule with a key or value size that GPUs must reject.
func UnsupportedDeltaRule(op device.Op) bool {
	unsupported := func(keySize, valueSize int) bool {
		return keySize%32 != 0 || valueSize%32 != 0 || max(keySize, valueSize) > 128
	}
	switch o := op.(type) {
	case *device.DeltaRule:
		return unsupported(o.KeySize, o.ValueSize)
	case *device.DeltaRuleBackward:
		return unsupported(o.KeySize, o.ValueSize)
	case *device.DeltaRuleDecode:
		return unsupported(o.KeySize, o.ValueSize)
	}
	return false
}
