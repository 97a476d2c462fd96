// Package configkey reads the properties that config keys declare in their struct tags: whether a
// key names an input, and how a resume compares it. Package config documents the tags.
package configkey

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"time"
)

// Kind is a kind of input, or a set of kinds.
type Kind int

// The kinds of inputs, in the order in which Inputs returns them.
const (
	Model Kind = 1 << iota
	Base       // of an adapter
	Training
	Validation
	Replay
	Task
	Images // the directory that their paths start at
	Tokenizer
	Template
	Hardware
	Checkpoint
	Code      // FILE.py:NAME, or a built-in reward
	CodeFiles // that the code reads
	Packages  // requirements and wheels

	// Datasets are the inputs that have rows.
	Datasets = Training | Validation | Replay | Task
	// Data is the rows and their images.
	Data = Datasets | Images
	// Downloadable inputs may be remote. Each node then downloads them.
	Downloadable = Model | Base | Data | Tokenizer | Template
)

var kindsByTag = map[string]Kind{
	"model": Model, "base": Base, "training": Training, "validation": Validation, "replay": Replay, "task": Task,
	"images": Images, "tokenizer": Tokenizer, "template": Template, "hardware": Hardware, "checkpoint": Checkpoint,
	"code": Code, "code_files": CodeFiles, "packages": Packages,
}

// Input is a key that names files. It has the address of its value in either One or List.
type Input struct {
	Key   string // relative to the struct that Inputs was given, such as data.sources.0.path
	Kind  Kind
	Entry int // the index in a list of entries such as data.sources, or -1
	One   *string
	List  *[]string
}

// Values returns the key's paths, names and keywords. An empty string has none.
func (in Input) Values() []string {
	switch {
	case in.List != nil:
		return *in.List
	case *in.One == "":
		return nil
	}
	return []string{*in.One}
}

// Set is the inverse of Values.
func (in Input) Set(values []string) {
	if in.List != nil {
		*in.List = values
	} else {
		*in.One = cmp.Or(values...)
	}
}

// Inputs returns the keys of these kinds in a struct of settings, including those that are not set.
// It panics on an invalid tag.
func Inputs[T any](settings *T, kinds Kind) []Input {
	all := inputsOf(reflect.ValueOf(settings).Elem(), "", -1)
	slices.SortStableFunc(all, func(a, b Input) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Entry, b.Entry)) })
	return slices.DeleteFunc(all, func(in Input) bool { return in.Kind&kinds == 0 })
}

// Values returns the values of all Inputs, in a new slice.
func Values[T any](settings *T, kinds Kind) (values []string) {
	for _, in := range Inputs(settings, kinds) {
		values = append(values, in.Values()...)
	}
	return values
}

func inputsOf(section reflect.Value, prefix string, entry int) (all []Input) {
	for field, value := range section.Fields() {
		name, tag := field.Tag.Get("yaml"), field.Tag.Get("input")
		switch {
		case name == "-":
		case tag != "":
			in := Input{Key: prefix + name, Kind: kindsByTag[tag], Entry: entry}
			in.One, _ = reflect.TypeAssert[*string](value.Addr())
			in.List, _ = reflect.TypeAssert[*[]string](value.Addr())
			if in.Kind == 0 || in.One == nil && in.List == nil {
				panic(fmt.Sprintf("configkey: %s, of type %s, cannot have the tag input:%q", in.Key, field.Type, tag))
			}
			all = append(all, in)
		case value.Kind() == reflect.Struct:
			all = append(all, inputsOf(value, prefix+name+".", entry)...)
		case value.Kind() == reflect.Slice && field.Type.Elem().Kind() == reflect.Struct:
			for i := range value.Len() {
				all = append(all, inputsOf(value.Index(i), fmt.Sprintf("%s%s.%d.", prefix, name, i), i)...)
			}
		}
	}
	return all
}

// Rule says how a resume compares a key with the checkpoint.
type Rule string

// The values of the tag resume.
const (
	Fixed   Rule = "fixed"   // it decides what the run learns, so it must stay
	Content Rule = "content" // it selects files, whose contents must stay
	Free    Rule = "free"    // it may change, and is not saved
)

// ResumeRules returns the rule of each key of a struct of settings: its own, or else that of the
// nearest section, or else "". A list of entries is one key.
func ResumeRules[T any]() map[string]Rule {
	rules := map[string]Rule{}
	addRules(rules, reflect.TypeFor[T](), "", "")
	return rules
}

func addRules(rules map[string]Rule, section reflect.Type, prefix string, inherited Rule) {
	for field := range section.Fields() {
		name, rule := field.Tag.Get("yaml"), cmp.Or(Rule(field.Tag.Get("resume")), inherited)
		switch {
		case name == "-":
		case field.Type.Kind() == reflect.Struct:
			addRules(rules, field.Type, prefix+name+".", rule)
		default:
			rules[prefix+name] = rule
		}
	}
}

// IsSet reports whether a key of a section has neither the value of its tag default nor, as in settings
// that are built in Go, the zero value. A list is set if it has an item. It panics on an unknown key.
func IsSet(section any, key string) bool {
	for field, value := range reflect.ValueOf(section).Fields() {
		if field.Tag.Get("yaml") != key {
			continue
		}
		if value.Kind() == reflect.Slice {
			return value.Len() > 0
		}
		byDefault := field.Tag.Get("default")
		if duration, ok := reflect.TypeAssert[time.Duration](value); ok {
			parsed, _ := time.ParseDuration(byDefault) // config.Bind has checked the tag
			return duration != 0 && duration != parsed
		}
		return !value.IsZero() && fmt.Sprint(value) != byDefault
	}
	panic(fmt.Sprintf("configkey: %T has no key %s", section, key))
}
