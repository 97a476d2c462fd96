//go:build sim && cgo

package runner

import "testing"

func TestTrainedTowerResumesBetweenCPUsAndSimulatedGPUs(t *testing.T) {
	gpus := []string{"scaling.device=sim", "scaling.num_workers=2", "scaling.self_test=false"}
	configs := towerConfigs(t, "sft", "train.precision=bf16", "train.batch=2")
	expectTowerResumes(t, mustTrain(t, configs(gpus...)), configs(), 0.05)
	const lora = "train.lora.rank=4"
	expectTowerResumes(t, mustTrain(t, configs(lora)), configs(append(gpus, lora)...), 0.05)
}
