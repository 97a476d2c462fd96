package recipe

import (
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// checkDeepSpeed refuses a DeepSpeed or Accelerate file that overrides the trainer's arguments.
func (r *Recipe) checkDeepSpeed(b batch) {
	const key = "deepspeed"
	switch name := r.text(key); {
	case name == "":
	case strings.HasPrefix(name, "{"):
		r.checkDeepSpeedConfig(key, "it", r.mapping(key), b)
	case r.trainer == trainerkeys.Swift && strings.HasPrefix(name, "zero") && !hfcache.Exists(name): // its own files only shard
	default:
		r.checkDeepSpeedFile(key, name, b)
	}
	r.used[key] = false // it is listed as having no effect
	if path := r.command.launch["deepspeed_config_file"]; path != "" {
		r.checkDeepSpeedFile("deepspeed_config_file", path, b)
	}
	if path := r.command.launch["config_file"]; path != "" {
		r.checkAccelerateFile(path, b)
	}
	r.checkLauncherFlag("gradient_accumulation_steps", strconv.Itoa(b.accumulation))
	r.checkLauncherFlag("gradient_clipping", r.job.value("train.clip"))
}

// checkLauncherFlag refuses a flag of Accelerate that contradicts the trainer's arguments, because it may override them.
func (r *Recipe) checkLauncherFlag(name, want string) {
	if got := r.command.launch[name]; got != "" && got != "auto" && !trainerkeys.Equal(got, want) {
		r.refuse(name, "the launcher's --%s is %.40s, and the trainer's arguments give %s; make them equal", name, got, want)
	}
}

func (r *Recipe) checkAccelerateFile(path string, b batch) {
	const key = "config_file"
	file, err := readMapping(path)
	if err != nil {
		r.refuse(key, "%v; it may set the batch", err)
		return
	}
	config := file.field("deepspeed_config")
	if path := config.fieldText("deepspeed_config_file"); path != "" {
		r.checkDeepSpeedFile(key, path, b)
	}
	r.checkDeepSpeedConfig(key, path, config, b)
	if parallelism := file.field("parallelism_config"); !parallelism.isNull() {
		r.refuse(key, "the parallelism_config of %s changes how many GPUs share a batch, which init does not work out", path)
	}
}

func (r *Recipe) checkDeepSpeedFile(key, path string, b batch) {
	file, err := readMapping(path)
	if err != nil {
		r.refuse(key, "%v; it may set its own optimizer, schedule or batch", err)
		return
	}
	r.checkDeepSpeedConfig(key, path, file, b)
}

// checkDeepSpeedConfig accepts auto, and values that equal the trainer's.
func (r *Recipe) checkDeepSpeedConfig(key, file string, config *value, b batch) {
	optimizer, params := config.field("optimizer"), config.field("optimizer").field("params")
	betas := "[" + r.job.value("train.optimizer.beta1") + "," + r.job.value("train.optimizer.beta2") + "]"
	for _, field := range []struct {
		of   *value
		name string
		want any
	}{
		{config, "train_batch_size", b.size()},
		{config, "train_micro_batch_size_per_gpu", b.perDevice},
		{config, "gradient_accumulation_steps", b.accumulation},
		{config, "gradient_clipping", r.job.value("train.clip")},
		{params, "lr", r.job.value("train.lr")},
		{params, "betas", betas},
		{params, "eps", r.job.value("train.optimizer.eps")},
		{params, "weight_decay", r.job.value("train.optimizer.weight_decay")},
	} {
		want := strings.Trim(toJSON(field.want), `"`)
		if got := field.of.fieldText(field.name); got != "" && got != "auto" && !trainerkeys.Equal(got, want) {
			r.refuse(key, "%s sets %s to %.40s, and the arguments give %s; write auto there", file, field.name, got, want)
		}
	}
	if size := config.field("tensor_parallel").fieldText("autotp_size"); !slices.Contains([]string{"", "0", "1"}, size) {
		r.refuse(key, "in %s, autotp_size makes %.20s GPUs share a batch; remove it there, and divide --recipe-gpus by it", file, size)
	}
	if kind := optimizer.fieldText("type"); kind != "" && !strings.EqualFold(kind, "AdamW") {
		r.refuse(key, "%s has its own optimizer, %.40s; gofsdp's is always AdamW", file, kind)
	}
	if kind := config.field("scheduler").fieldText("type"); kind != "" {
		r.refuse(key, "%s has its own schedule, %.40s, which replaces lr_scheduler_type; remove it there, or set train.schedule", file, kind)
	}
}
