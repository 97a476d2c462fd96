package config

// foreignLossTypes has the advice for TRL's loss types that are close to one of ours, by KEY=VALUE.
var foreignLossTypes = map[string]string{
	"train.grpo.loss_type=bnpo": "bnpo is not supported, because its result depends on the micro-batches; use dapo, which takes the same mean over the whole step",
	"train.grpo.loss_type=sapo": "sapo is not supported; use grpo, which has the same gradient with one update per rollout",
	"train.grpo.loss_type=gspo": "gspo is no loss type; use grpo, and set train.grpo.importance_sampling_level to sequence",
}

// rejectsLossType records an error if value is one of the foreignLossTypes, and reports whether it is.
func (b *Binding) rejectsLossType(key, value string, at Source) bool {
	advice, found := foreignLossTypes[key+"="+value]
	if found {
		b.note(key, at, "%s", advice)
	}
	return found
}
