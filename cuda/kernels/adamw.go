package kernels

import "github.com/gofsdp/gofsdp/device"

func init() {
	// Five blocks of 256 threads per SM, with at least 56 bytes in flight per thread, hide the memory latency. A sixth
	// block would cause register spills.
	registerKernels(kernelsOf[adamWArgs]("adamw", "adam_w", 256, 5))
	registerOp(adamW)
}

type adamWArgs struct {
	param, m, v, grad, hyper, copy                        uint64
	seed                                                  uint64
	index, n                                              int64
	oneMinusBeta1, beta2, oneMinusBeta2, eps, weightDecay float32
	stochastic, vector                                    uint32
}

func adamW(o *device.AdamW) ([]Launch, error) {
	if err := checkType(o.Param.Type); err != nil {
		return nil, err
	}
	return []Launch{launch1D(entryName("adam_w", o.Grad.Type), ceilDiv(o.N, 256*4), 256, packArgs(adamWArgs{
		param: addr(o.Param), m: addr(o.M), v: addr(o.V), grad: addr(o.Grad), hyper: addr(o.Hyper), copy: addr(o.Copy),
		seed: o.Seed, index: o.Index, n: int64(o.N),
		// Compute 1−beta in float64, so that it is rounded only once.
		oneMinusBeta1: float32(1 - float64(o.Beta1)), beta2: o.Beta2, oneMinusBeta2: float32(1 - float64(o.Beta2)),
		eps: o.Eps, weightDecay: o.WeightDecay,
		stochastic: flag(o.Stochastic), vector: aligned(o.Param, o.M, o.V, o.Grad, o.Copy),
	}))}, nil
}
