package workload

import (
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/model"
)

// checkInt8 rejects an int8 base for experts, which resolveModel allows for inference and for models on the Hub.
func checkInt8(s train.Settings, shape model.Config) error {
	switch {
	case s.LoRA.Base != peft.Int8:
		return nil
	case s.Infers():
		return peft.CheckInt8("--quantize", shape)
	}
	return peft.CheckInt8("train.lora.base", shape)
}

// int8Advice names the flag for an int8 base if w, the workload of cfg, fits its GPU nodes only with that.
// Otherwise it returns "".
func int8Advice(cfg config.Config, b *config.Binding, o deploy.Options, w deploy.Workload, onS3 []fetch.Download) string {
	if _, known := Instance(cfg.Scaling, o); !w.GPU || o.RayCluster != "" || !known && selectedInstance(o) != "" {
		return ""
	}
	node, err := Profile(cfg.Scaling, o)
	if err != nil || fitsNode(w, node) {
		return ""
	}
	cfg.Train.LoRA.Base = peft.Int8
	if w, err = describe(&cfg, b, o.Env, onS3...); err != nil || !fitsNode(w, node) { // it rejects experts and full fine-tuning
		return ""
	}
	flag := "--set train.lora.base=int8"
	if cfg.Train.Infers() {
		flag = "--quantize int8"
	}
	return "the job would fit the memory of " + node.Name + " with " + flag
}

// fitsNode reports whether a pod of w fits a node's GPUs and RAM, as far as their sizes are known.
func fitsNode(w deploy.Workload, node hardware.Profile) bool {
	fits := func(need, size int64) bool { return size == 0 || need <= size }
	gpu, host := w.GPUMemory, w.HostMemory
	if w.Offload != nil && !fits(gpu, node.Memory) {
		gpu, host = w.Offload(node.Memory)
	}
	return fits(gpu, node.Memory) && fits(int64(w.RanksPerNode)*host+provenance.RayMemory, node.HostMemory)
}
