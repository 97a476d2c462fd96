package recipe

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

const (
	rewardsFile = "rewards.py"
	rewardsKey  = "train.grpo.rewards"
	weightsKey  = "train.grpo.reward_weights"
)

// rewardSet collects a recipe's rewards. A trainer's built-in ones are imported by a file beside the config.
type rewardSet struct {
	specs       []string
	imports     []string
	definitions []string
}

// addFunction adds a function of the user's file.
func (s *rewardSet) addFunction(r *Recipe, key, file, name string) {
	if file = filepath.Clean(text.ExpandHome(file)); !hfcache.Exists(file) {
		r.fail(key, "%s does not exist; name the reward with --reward FILE.py:FUNCTION", file)
	}
	s.specs = append(s.specs, file+":"+name)
}

// define adds a name that an import, and any definition, bring into the written file.
func (s *rewardSet) define(r *Recipe, name, statement, definition string) {
	s.specs = append(s.specs, r.options.Stem+"-"+rewardsFile+":"+name)
	s.imports = append(s.imports, statement)
	if definition != "" {
		s.definitions = append(s.definitions, definition)
	}
}

func (s *rewardSet) carry(r *Recipe, key string) {
	if len(s.specs) == 0 && len(r.problems) == 0 {
		r.fail(key, "the recipe has no reward; name one with --reward")
	}
	r.job.Rewards, r.job.RewardsOrigin = s.specs, r.origin(key)
	if s.imports != nil {
		slices.Sort(s.imports)
		head := fmt.Sprintf(`"""%[1]s's own rewards, written by gofsdp init. They need %[1]s installed."""`, r.trainer.Name)
		blocks := slices.Concat([]string{head + "\n\n" + strings.Join(slices.Compact(s.imports), "\n")}, s.definitions)
		r.writeFile(rewardsFile, strings.Join(blocks, "\n\n\n")+"\n")
	}
}

// carryRewardArguments takes the keys below one as keyword arguments. It refuses credentials, which a config would store.
func (r *Recipe) carryRewardArguments(key string) {
	for _, name := range r.order {
		if v := r.values[name].String(); strings.HasPrefix(name, key+".") && (isSecret(name, v) || redact.HasCredential(v)) {
			r.refuse(name, "it looks like a credential, which the config must not hold; let the reward read it from the environment")
			r.values[name] = &value{text: "null"}
		}
	}
	if arguments := r.subtree(key); len(arguments) > 0 {
		r.set("train.grpo.reward_arguments", toJSON(arguments), "from "+key)
	}
}

// replacesRewards reports whether the user names the rewards, and then says that those of a key are not used.
func (r *Recipe) replacesRewards(key string) bool {
	if r.options.NamesRewards && r.isSet(key) {
		r.differs(key, "the rewards that init was given take its place")
	}
	return r.options.NamesRewards
}

// countNamedRewards returns the number of rewards that the user names.
func (r *Recipe) countNamedRewards() int {
	list, ok := r.options.Set[rewardsKey]
	if ok {
		return len(parseInline(list).strings()) + len(r.options.Rewards)
	}
	return len(r.options.Rewards)
}

// carryRewardWeights also applies them to the rewards that the user names, in their order.
func (r *Recipe) carryRewardWeights() {
	const key = "reward_weights"
	weights := r.list(key)
	_, isReplaced := r.options.Set[weightsKey]
	if n := r.countNamedRewards(); weights != nil && r.options.NamesRewards && n != len(weights) && !isReplaced {
		r.refuse(key, "it has %s, but init was given %s; pass one --reward for each weight, in their order",
			text.Count(len(weights), "weight"), text.Count(n, "reward"))
	} else if weights != nil {
		r.carry(weightsKey, "["+strings.Join(weights, ", ")+"]", key)
	}
}

// trlRewards are the definitions of the names in trl.rewards that trl grpo offers.
var trlRewards = map[string]string{
	"accuracy_reward": "", "reasoning_accuracy_reward": "", "think_format_reward": "",
	"get_soft_overlong_punishment": "soft_overlong_punishment = get_soft_overlong_punishment(max_completion_len=1280, soft_punish_cache=256)",
}

func (trl) carryRewards(r *Recipe) {
	const key = "reward_funcs"
	r.carryRewardWeights()
	if r.replacesRewards(key) {
		return
	}
	var set rewardSet
	for _, name := range r.list(key) {
		definition, isBuiltIn := trlRewards[name]
		at := strings.LastIndex(name, ".")
		switch file := strings.ReplaceAll(name[:max(at, 0)], ".", "/") + ".py"; {
		case isBuiltIn:
			set.define(r, strings.TrimPrefix(name, "get_"), "from trl.rewards import "+name, definition)
		case at < 0 || !modulePath.MatchString(name):
			r.fail(key, "%.40q is neither one of TRL's rewards nor MODULE.FUNCTION; name the rewards with --reward FILE.py:FUNCTION", name)
		case strings.HasPrefix(name, "trl."):
			set.define(r, name[at+1:], "from "+name[:at]+" import "+name[at+1:], "")
		default:
			set.addFunction(r, key, file, name[at+1:])
		}
	}
	set.carry(r, key)
}

var modulePath = lazyregexp.New(`^[\pL_][\pL\pN_]*(\.[\pL_][\pL\pN_]*)+$`)

// swiftRewards are the classes of ms-swift's rewards, with the keys that they read.
var swiftRewards = map[string][]string{
	"accuracy": {"MathAccuracy"}, "format": {"Format"}, "react_format": {"ReActFormat"}, "math": {"MathORM"}, "toolbench": {"ReactORM"},
	"repetition": {"RepetitionPenalty", "repetition_n_grams", "repetition_max_penalty"},
	"cosine": {
		"CosineReward", "cosine_min_len_value_wrong", "cosine_max_len_value_wrong", "cosine_min_len_value_correct",
		"cosine_max_len_value_correct", "cosine_max_len",
	},
	"soft_overlong": {"SoftOverlong", "soft_max_length", "soft_cache_length"},
}

func (swift) carryRewards(r *Recipe, completionLength int) {
	const key = "reward_funcs"
	r.carryRewardWeights()
	if r.replacesRewards(key) {
		return
	}
	plugins := map[string]string{}
	for _, file := range r.list("external_plugins") {
		plugins[file] = r.readNamedFile("external_plugins", file)
	}
	var set rewardSet
	for _, name := range r.list(key) {
		file, class := findRegistration(plugins, name)
		switch builtIn := swiftRewards[name]; {
		case file != "":
			set.addFunction(r, key, file, class)
		case name == "soft_overlong" && cmp.Or(r.whole("soft_max_length"), completionLength) == completionLength:
			set.specs = append(set.specs, fmt.Sprint("length:", max(completionLength-r.positive("soft_cache_length"), 0)))
		case builtIn != nil:
			var arguments []string
			for _, argument := range builtIn[1:] {
				x := r.number(argument)
				if !r.isSet(argument) {
					x = float64(completionLength)
				}
				arguments = append(arguments, fmt.Sprintf("%s=%g", argument, x))
			}
			set.define(r, name, "from swift.rewards.orm import "+builtIn[0],
				fmt.Sprintf("%s = %s(SimpleNamespace(%s))", name, builtIn[0], strings.Join(arguments, ", ")))
			set.imports = append(set.imports, "from types import SimpleNamespace")
		default:
			r.fail(key, "%.40q is neither one of ms-swift's rewards nor registered in external_plugins as orms[NAME] = CLASS; "+
				"name the rewards with --reward FILE.py:CLASS", name)
		}
	}
	set.carry(r, key)
}

// findRegistration returns the plugin that puts a reward into orms, and the name under which to load it.
func findRegistration(plugins map[string]string, name string) (file, class string) {
	registration := regexp.MustCompile(`(?m)^[^#\n]*orms\[\s*['"]` + regexp.QuoteMeta(name) + `['"]\s*\]\s*=\s*([\w.]+)`)
	for _, file := range slices.Sorted(maps.Keys(plugins)) {
		if all := registration.FindAllStringSubmatch(plugins[file], -1); all != nil {
			return file, all[len(all)-1][1]
		}
	}
	return "", ""
}
