// Package trainerkeys holds what gofsdp knows of other trainers' keys: their defaults, and what becomes of each.
// gofsdp init applies the tables to a recipe, the config's errors take their [Advice] from them, and
// docs/reference/trainer-keys.md is generated from them.
//
// A file in tables/ is a list of rules. A rule starts in the first column:
//
//	OUTCOME [@SCOPE ...] [TARGET [THEIRS=OURS ...]][: TEXT]
//
// With scopes, it applies only to a job that has one of them. TARGET is our key, and the pairs translate its
// values. The indented lines below list the rule's keys:
//
//	name=default|other   a key with its default, and other values that are as harmless
//	~name                a key that only other releases have, or that a recipe adds
//	prefix*              all keys that start so, unless they have a rule of their own
//	old>new              an older spelling
//	prefix.              starts each of the rule's further keys
package trainerkeys

import (
	"embed"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
)

//go:embed tables
var files embed.FS

// Outcome is what becomes of a key.
type Outcome string

// The outcomes. Differs and Refused apply only to values that are not harmless.
const (
	Copied  Outcome = "copied"  // to the rule's Target
	Carried Outcome = "carried" // by the importer's code
	Differs Outcome = "differs"
	Refused Outcome = "refused"
	Unused  Outcome = "unused" // it does not change what is learned
)

// Scope is a trait of a job.
type Scope string

// The scopes. A job has one of the first three.
const (
	SFT       Scope = "sft"
	DPO       Scope = "dpo"
	GRPO      Scope = "grpo"
	LoRA      Scope = "lora"
	Quantized Scope = "quantized"
)

// Null is the text of a value that is not set.
const Null = "null"

// Rule gives several keys one outcome.
type Rule struct {
	Outcome Outcome
	Scopes  []Scope     // empty for all jobs
	Target  string      // our key, or ""
	Values  [][2]string // theirs and ours
	Text    string      // advice, or for Differs and Refused the reason
	Keys    []*Key
}

// Key is a key of a trainer, or with a final * in its name a group of keys.
type Key struct {
	*Rule
	Name     string
	Default  string   // "" if the table does not need it
	Harmless []string // the default, and values of the same effect
	Optional bool     // the table's release lacks it
}

// Trainer is the table of one release of a trainer.
type Trainer struct {
	Name, Version string
	files         []string // an earlier one overrides later ones
}

// The trainers that have an importer.
var (
	LLaMAFactory = &Trainer{"LLaMA-Factory", "0.9.5", []string{"llamafactory", "transformers"}}
	Swift        = &Trainer{"ms-swift", "4.6", []string{"swift", "transformers"}}
	TRL          = &Trainer{"TRL", "1.21", []string{"trl", "transformers"}}
	Verl         = &Trainer{"verl", "0.10.0", []string{"verl"}}
	EasyR1       = &Trainer{"EasyR1", "0.3.3", []string{"easyr1"}}
	VerlSFT      = &Trainer{"verl's SFT", "0.10.0", []string{"verlsft"}}
	MLX          = &Trainer{"mlx-lm", "0.32", []string{"mlx"}}

	Trainers = []*Trainer{TRL, LLaMAFactory, Swift, Verl, EasyR1, VerlSFT, MLX}
)

type table struct {
	rules   []*Rule
	keys    []*Key
	aliases [][2]string // old and new
}

// tableNames is the order in which Advice searches.
var tableNames = []string{"others", "transformers", "trl", "llamafactory", "verl", "easyr1", "swift"}

// Advice leaves out these tables, whose short keys, such as data and optim.lr, are more often a mistyped key of ours.
var importedOnly = []string{"verlsft", "mlx"}

var tables = sync.OnceValue(func() map[string]*table {
	all := map[string]*table{}
	for _, name := range slices.Concat(tableNames, importedOnly) {
		text, err := files.ReadFile("tables/" + name + ".txt")
		if err != nil {
			panic(err)
		}
		all[name] = parseTable(string(text))
	}
	return all
})

func parseTable(text string) *table {
	t, prefix := &table{}, ""
	for line := range strings.Lines(text) {
		switch {
		case strings.TrimSpace(line) == "" || line[0] == '#':
		case line[0] != ' ':
			t.rules, prefix = append(t.rules, parseRule(line)), ""
		default:
			for word := range strings.FieldsSeq(line) {
				if strings.HasSuffix(word, ".") {
					prefix = word
				} else {
					t.addKey(prefix, word)
				}
			}
		}
	}
	return t
}

func parseRule(line string) *Rule {
	head, text, _ := strings.Cut(strings.TrimSpace(line), ": ")
	words := strings.Fields(head)
	rule := &Rule{Outcome: Outcome(words[0]), Text: text}
	if !slices.Contains([]Outcome{Copied, Carried, Differs, Refused, Unused}, rule.Outcome) {
		panic(fmt.Sprintf("trainerkeys: %q has no outcome", line))
	}
	for _, word := range words[1:] {
		if scope, ok := strings.CutPrefix(word, "@"); ok {
			rule.Scopes = append(rule.Scopes, Scope(scope))
		} else if theirs, ours, ok := strings.Cut(word, "="); ok {
			rule.Values = append(rule.Values, [2]string{theirs, ours})
		} else {
			rule.Target = word
		}
	}
	return rule
}

func (t *table) addKey(prefix, word string) {
	name, values, _ := strings.Cut(word, "=")
	if old, current, ok := strings.Cut(name, ">"); ok {
		t.aliases = append(t.aliases, [2]string{old, current})
		return
	}
	name, optional := strings.CutPrefix(name, "~")
	key := &Key{Rule: t.rules[len(t.rules)-1], Name: prefix + name, Optional: optional}
	if values != "" {
		key.Harmless = strings.Split(values, "|")
		key.Default = key.Harmless[0]
	}
	key.Rule.Keys = append(key.Rule.Keys, key)
	t.keys = append(t.keys, key)
}

// String returns the name with the release.
func (t *Trainer) String() string { return t.Name + " " + t.Version }

// Keys returns all keys, in the order in which they override each other.
func (t *Trainer) Keys() (keys []*Key) {
	for _, name := range t.files {
		keys = append(keys, tables()[name].keys...)
	}
	return keys
}

// Current returns the present spelling of a key.
func (t *Trainer) Current(name string) string {
	for _, file := range t.files {
		for _, alias := range tables()[file].aliases {
			old, isGroup := strings.CutSuffix(alias[0], "*")
			if rest, ok := strings.CutPrefix(name, old); ok && (isGroup || rest == "") {
				return strings.TrimSuffix(alias[1], "*") + rest
			}
		}
	}
	return name
}

// outOfScope is the rule of a key that only other jobs use.
var outOfScope = &Rule{Outcome: Unused}

// Find returns the entry for a key in a job with these scopes, or nil if the trainer has no such key.
func (t *Trainer) Find(name string, scopes ...Scope) *Key {
	var group, elsewhere *Key
	for _, key := range t.Keys() {
		prefix, isGroup := strings.CutSuffix(key.Name, "*")
		switch {
		case key.Name == name && key.AppliesTo(scopes...):
			return key
		case key.Name == name && elsewhere == nil:
			elsewhere = &Key{Rule: outOfScope, Name: name, Default: key.Default}
		case isGroup && (strings.HasPrefix(name, prefix) || name+"." == prefix) && (group == nil || len(key.Name) > len(group.Name)):
			group = key
		}
	}
	if elsewhere != nil {
		return elsewhere
	}
	return group
}

// AppliesTo reports whether the rule applies to a job with these scopes.
func (r *Rule) AppliesTo(scopes ...Scope) bool {
	return r.Scopes == nil || slices.ContainsFunc(r.Scopes, func(s Scope) bool { return slices.Contains(scopes, s) })
}

// Translate returns the value of Target for one of theirs. A rule without pairs translates only to the same.
func (r *Rule) Translate(value string) (ours string, ok bool) {
	value = strings.Trim(value, "[]")
	for _, same := range []func(a, b string) bool{strings.EqualFold, Equal} { // none may be a value of its own, and not null
		if i := slices.IndexFunc(r.Values, func(pair [2]string) bool { return same(pair[0], value) }); i >= 0 {
			return r.Values[i][1], true
		}
	}
	_, err := strconv.ParseFloat(value, 64)
	return value, value != Null && (r.Values == nil || err == nil && !r.isEnum())
}

// isEnum reports whether the pairs list all values, and do not only replace Null.
func (r *Rule) isEnum() bool { return len(r.Values) > 1 || r.Values[0][0] != Null }

// IsHarmless reports whether a value of a key that differs or is refused does neither.
func (k *Key) IsHarmless(value string) bool {
	return slices.ContainsFunc(k.Harmless, func(harmless string) bool { return Equal(harmless, value) })
}

// Equal reports whether two texts are the same value, as 1e-5 and 0.00001, or True and true.
func Equal(a, b string) bool { return canonical(a) == canonical(b) }

func canonical(value string) string {
	value = strings.ToLower(value)
	switch value {
	case "", "none", "~", "[]", "{}":
		return Null
	case "true", "yes", "on":
		return "1"
	case "false", "no", "off":
		return "0"
	}
	if x, err := strconv.ParseFloat(value, 64); err == nil {
		return strconv.FormatFloat(x, 'g', -1, 64)
	}
	return value
}
