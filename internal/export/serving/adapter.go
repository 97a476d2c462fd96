package serving

import (
	"strings"

	"github.com/tidwall/gjson"
)

// Adapter describes a run's adapter/.
type Adapter struct {
	Base, Revision string // Base is a Hub name or an absolute path, or "" if a server could not find it
	Rank           int

	Vision, Experts, TokenRows, SavedModules, PerModuleSettings bool
	QuantizedBase                                               bool // it was trained on one in NF4
	HasTemplateFile, HasGenerationConfig                        bool
}

// DescribeAdapter returns what the content of an adapter_config.json says. It leaves out the base and the other files.
func DescribeAdapter(config []byte) Adapter {
	fields := gjson.ParseBytes(config)
	has := func(name string) (found bool) {
		for _, item := range fields.Get(name).ForEach {
			found = found || item.Type != gjson.Null
		}
		return found
	}
	return Adapter{
		Rank:              int(fields.Get("r").Int()),
		Vision:            strings.Contains(fields.Get("target_modules").Raw, "visual."),
		Experts:           has("target_parameters"),
		TokenRows:         has("trainable_token_indices"),
		SavedModules:      has("modules_to_save"),
		PerModuleSettings: has("rank_pattern") || has("alpha_pattern"),
	}
}

// VLLMObstacle returns why vLLM cannot apply the adapter to its base, or "".
func (a Adapter) VLLMObstacle() string {
	switch {
	case a.SavedModules:
		return "vLLM rejects adapters with fully trained modules (`modules_to_save`)"
	case a.Vision:
		return "vLLM ignores its modules on the vision encoder"
	case a.TokenRows:
		return "vLLM rejects adapters with trained token rows"
	case a.Experts:
		return "vLLM loads adapters of routed experts only for some models"
	case a.PerModuleSettings:
		return "vLLM ignores a rank or alpha that differs between modules"
	case a.QuantizedBase:
		return "it was trained on a base in NF4, and vLLM would apply it to the unquantized one"
	case MaxLoRARank(a.Rank) == 0:
		return "its rank is above vLLM's limit"
	}
	return ""
}

// mergeReason returns why the commands merge the adapter for vLLM, or "".
func (m Model) mergeReason() string {
	switch a := m.Adapter; {
	case a.VLLMObstacle() != "":
		return a.VLLMObstacle()
	case a.Base == "":
		return "its base is not on the Hub. If the command does not find the base, add `--base DIRECTORY`"
	case m.hasVideos():
		return "the base's processor would resize the frames of videos"
	case m.Template != nil && strings.Contains(m.Template.Source(), "strftime_now("):
		return "the base's chat template would print another date than in training"
	}
	return ""
}
