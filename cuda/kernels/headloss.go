package kernels

import "github.com/gofsdp/gofsdp/device"

func init() {
	registerKernels(kernelsOf[headLossArgs]("headloss", "head_loss", headLossThreads, 2))
	registerOp(headLoss)
}

const headLossThreads = 512 // threads per block; each block handles one row of logits

type headLossArgs struct {
	logits, targets, scale, loss uint64
	vocab, vector, backward      uint32
}

func headLoss(o *device.HeadLoss) ([]Launch, error) {
	return []Launch{launch1D(entryName("head_loss", o.Logits.Type), ceilDiv(o.Rows, 1), headLossThreads, packArgs(headLossArgs{
		addr(o.Logits), addr(o.Targets), addr(o.Scale), addr(o.Loss),
		uint32(o.Vocab), alignedRows(o.Vocab, o.Logits), flag(o.Backward),
	}))}, nil
}

// alignedRows returns 1 if all tensors are 16-byte aligned and a row of width elements of the first tensor's type is a
// multiple of 16 bytes. Otherwise it returns 0.
func alignedRows(width int, ts ...device.Tensor) uint32 {
	return aligned(ts...) & flag(int64(width)*ts[0].Type.Size()%16 == 0)
}
