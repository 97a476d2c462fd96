//go:build cgo && (amd64 || arm64)

package cpu

// #include "headshard.h"
import "C"

import (
	"cmp"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	bindIndexed((*kernels).shardSoftmax)
	bindIndexed((*kernels).shardLoss)
}

func (k *kernels) shardSoftmax(o *device.ShardSoftmax) (bool, error) {
	if err := inside("ShardSoftmax", "Targets", o.Targets, -1, o.Vocab-1); err != nil {
		return false, err
	}
	args := C.gk_head_shard_args{
		logits: o.Logits.Pointer(), targets: intsAt(o.Targets), stats: floatsAt(o.Stats),
		rows: C.int64_t(o.Rows), width: C.int64_t(o.Width), shard: C.int64_t(o.Shard), vocab: C.int64_t(o.Vocab),
	}
	return computed(o.Logits) && single(o.Stats) && k.run(C.gk_op_shard_softmax, o.Logits.Type, &args), nil
}

func (k *kernels) shardLoss(o *device.ShardLoss) (bool, error) {
	if err := inside("ShardLoss", "Targets", o.Targets, -1, o.Vocab-1); err != nil {
		return false, err
	}
	args := C.gk_head_shard_args{
		logits: o.Logits.Pointer(), targets: intsAt(o.Targets), stats: floatsAt(o.Stats), scale: floatsAt(o.Scale), loss: floatsAt(o.Loss),
		rows: C.int64_t(o.Rows), width: C.int64_t(o.Width), shard: C.int64_t(o.Shard), vocab: C.int64_t(o.Vocab),
		shards: C.int64_t(o.Shards), stride: C.int64_t(o.Stats.Len) / C.int64_t(o.Shards), scales: C.int64_t(o.Scale.Len),
	}
	return (o.Logits.Absent() || computed(o.Logits)) && single(o.Stats) && single(o.Scale) && single(o.Loss) &&
		k.run(C.gk_op_shard_loss, cmp.Or(o.Logits.Type, device.F32), &args), nil
}
