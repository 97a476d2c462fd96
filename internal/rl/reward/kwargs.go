package reward

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/redact"
)

// ArgumentsKey is the config key of the rewards' fixed keyword arguments.
const ArgumentsKey = "train.grpo.reward_arguments"

// suppliedArguments are those that the trainers' conventions fill for each call.
var suppliedArguments = strings.Fields(`prompts completions completion_ids environments trainer_state log_metric log_extra
	messages response_token_ids is_truncated finish_reason reward_input reward_inputs prompt_str prompt_strs
	solution_str solution_strs ground_truth ground_truths data_source data_sources extra_info extra_infos`)

// ArgumentNames checks a value of ArgumentsKey, which is a JSON object or empty, and returns its sorted names.
func ArgumentNames(arguments string) ([]string, error) {
	var values map[string]any
	if arguments != "" && (json.Unmarshal([]byte(arguments), &values) != nil || values == nil) {
		return nil, errors.New(`expected a JSON object, such as {"weight": 0.5}`)
	}
	names := slices.Sorted(maps.Keys(values))
	for _, name := range names {
		if slices.Contains(suppliedArguments, name) {
			return nil, fmt.Errorf("%s would replace the argument that each call gets; remove it", name)
		}
	}
	return names, checkStrings("", values)
}

// checkStrings rejects credentials, which the run's files would keep.
func checkStrings(name string, value any) (err error) {
	const minSecretLength = 8
	switch value := value.(type) {
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(value)) {
			err = cmp.Or(err, checkStrings(key, value[key]))
		}
	case []any:
		for _, item := range value {
			err = cmp.Or(err, checkStrings(name, item))
		}
	case string:
		isModelToken := len(value) < minSecretLength || strings.ContainsAny(value[:1], "<[") // as in eos_token
		if !isModelToken && redact.IsCredential(name, value) {
			return fmt.Errorf("%.80q looks like a credential, which the run's files would keep; read it from an environment variable in the reward", name)
		}
	}
	return err
}

// checkArguments rejects a fixed argument that no loaded reward accepts, and an address that a stored config has shortened.
func (s *Set) checkArguments() error {
	if strings.Contains(s.options.Arguments, "?"+redact.Mark) {
		return fmt.Errorf("has %s in place of a URL's query, which a run does not store; give the whole mapping with --set", redact.Mark)
	}
	names, err := ArgumentNames(s.options.Arguments)
	for _, name := range names {
		accepts := func(spec Spec) bool { return spec.takesAny || slices.Contains(spec.parameters, name) }
		if !slices.ContainsFunc(s.specs, accepts) {
			return fmt.Errorf("no function in %s has the parameter %q; correct the name, or remove it", RewardsKey, name)
		}
	}
	return err
}
