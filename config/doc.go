// Package config loads the run configuration. It composes the settings structs of
// other packages by reflection, fills them from defaults, YAML files and --set
// flags, and records the source of every value. The package that owns a setting
// defines and validates it.
//
// # Usage
//
//	var c config.Config
//	b := config.Bind(&c) // applies the defaults
//	b.LoadFile("run.yaml")
//	b.ReplaceFile("cluster.yaml", "scaling", "run") // --cluster
//	b.Set("data.sequence_length=512")               // --set
//	if err := b.Check(); err != nil { ... }
//
// Errors accumulate, and [Binding.Check] returns all of them with their positions:
//
//	run.yaml:7:3: data.seqence_length: unknown key; did you mean data.sequence_length?
//
// # Adding a setting
//
// Add a tagged field to the owning package's settings struct:
//
//	type Settings struct {
//		SequenceLength int `yaml:"sequence_length" default:"512" min:"1" help:"Tokens per sequence."`
//	}
//
// The tags are:
//
//   - yaml: the key; "-" omits the field.
//   - default: the value in YAML syntax, a list as "a,b" or "[a, b]"; otherwise the zero value.
//   - help: the description for gofsdp init, the JSON Schema and the reference.
//   - enum: the allowed strings.
//   - accepts: "integer" lets a string be written as a number without quotes, and "string" a
//     list as its only item.
//   - min, max: inclusive bounds of a number or duration.
//   - resume: "fixed" if the key decides what a run learns, so that a resume rejects a change;
//     "content" if it selects files whose contents a resume compares; otherwise "free".
//     Every key needs a rule, which it may inherit from its section.
//   - input: the kind of files that the key names, such as "model", "training" or "images".
//     Uploads, downloads and disk estimates find their keys by it. internal/base/configkey lists the kinds.
//
// A key whose right value depends on the model or the data also joins the table in derived.go, and gets its rule
// in internal/planner/defaults. A key that checkpoints save needs its value for older ones, in internal/planner/derive.
//
// A field is a string, bool, int, int64, float64, []string, time.Duration, or a
// struct of such fields, which becomes a section.
//
// A slice of structs is a list of entries, with keys such as data.sources.0.limit. An entry has no
// defaults: a zero field is not set, so use a pointer where zero has a meaning. A field without help
// takes the help and limits of the key of its name beside the list.
//
// For further validation, give a section's struct a method
//
//	func (s *Settings) Check() []error
//
// whose errors start with a key ("data.sequence_length: ..."). They are reported
// at the line that set the key.
//
// # Supported YAML
//
// A file is one mapping of at most 256 KiB, in UTF-8, or in UTF-16 with a byte order mark.
// Scalars follow the YAML 1.2 core
// schema: "yes" and "on" are strings and 1e-3 is a number. 10_000 and 3.0 are integers.
// Anchors, aliases, merge keys, tags, directives and duplicate keys are rejected.
package config
