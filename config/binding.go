package config

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// A Binding ties a struct of settings to its keys, and to where each value came from.
// It is not safe for concurrent use. The struct it is bound to stays the caller's; values appear in it
// as they are loaded, and are to be trusted only once Check has returned nil.
type Binding struct {
	root     *field
	byKey    map[string]*field
	inputs   []string // names of what was loaded, in order; mistakes are sorted by it
	file     string   // the first of them that is no flag: whose mistakes it is that nothing says
	mistakes []*Mistake
	unread   bool // an input was not understood at all
}

// field is a node of the tree of settings: a section, which has fields, or a value, which has a kind.
type field struct {
	key     string // dotted, "" for the root
	name    string
	help    string
	index   int           // in its section's struct
	target  reflect.Value // what it sets, addressable
	fields  []*field      // of a section, in the order of the struct
	kind    kind          // nil for a section
	limits  limits
	initial reflect.Value // the default
	isInput bool          // it names files, so ~ is the home directory
	source  Source

	// Only in a list of entries.
	origins   map[string]Source // of the entries' keys; the list and its entries share it
	overrides *field            // lends its help and limits; of the list and of an entry, the section around the list
}

func (f *field) isSection() bool { return f.kind == nil }

// Bind ties root, a pointer to a struct of settings, to its keys and fills in all defaults.
// It panics where the struct itself is wrong (a missing tag, a type that is not supported, two fields
// of one name, a default outside its limits): that is a mistake of the program, and any test finds it.
func Bind(root any) *Binding {
	v := reflect.ValueOf(root)
	if v.Kind() != reflect.Pointer || v.Elem().Kind() != reflect.Struct {
		panic(fmt.Sprintf("config: Bind needs a pointer to a struct of settings, not %T", root))
	}
	b := &Binding{byKey: map[string]*field{}}
	b.root = b.clone(prototypeOf(v.Elem().Type()), v.Elem(), nil)
	b.reset(b.root)
	return b
}

// prototypes maps the type of a struct of settings to a tree that is only read. A run calls Bind
// dozens of times, and parsing the tags is most of the work.
var prototypes sync.Map

func prototypeOf(t reflect.Type) *field {
	if root, ok := prototypes.Load(t); ok {
		return root.(*field)
	}
	root := &field{target: reflect.New(t).Elem()}
	(&Binding{byKey: map[string]*field{}}).grow(root)
	prototypes.Store(t, root)
	return root
}

// clone copies a prototype's tree into b, below section, and ties the copy to target.
func (b *Binding) clone(prototype *field, target reflect.Value, section *field) *field {
	f := new(*prototype)
	f.target, f.fields = target, slices.Clone(prototype.fields)
	if f.hasEntries() {
		f.origins, f.overrides = map[string]Source{}, section
	}
	for i, child := range prototype.fields {
		f.fields[i] = b.clone(child, target.Field(child.index), f)
		b.byKey[child.key] = f.fields[i]
	}
	return f
}

// grow adds the fields of section's struct below it.
func (b *Binding) grow(section *field) {
	t := section.target.Type()
	for i := range t.NumField() {
		sf := t.Field(i)
		name, tagged := sf.Tag.Lookup("yaml")
		if name == "-" {
			continue
		}
		where := fmt.Sprintf("config: field %s of %s", sf.Name, t)
		if !sf.IsExported() || !tagged || name == "" || strings.ContainsAny(name, ".,: ") {
			panic(where + ` needs to be exported and to have a tag such as yaml:"name"`)
		}
		f := &field{
			key:    strings.TrimPrefix(section.key+"."+name, "."),
			name:   name,
			help:   sf.Tag.Get("help"),
			index:  i,
			target: section.target.Field(i),
		}
		f.isInput = sf.Tag.Get("input") != ""
		valueType := sf.Type
		if section.inEntry() {
			f.origins, f.source = section.origins, section.origins[f.key]
			if f.help == "" && section.overrides != nil {
				f.overrides = section.overrides.find(strings.TrimPrefix(section.overrides.key+"."+name, "."))
			}
			if valueType.Kind() == reflect.Pointer { // its zero value can override too
				valueType = valueType.Elem()
			}
		}
		if b.byKey[f.key] != nil {
			panic(where + " has the name of another field: " + name)
		}
		b.byKey[f.key] = f
		section.fields = append(section.fields, f)
		if f.kind = kindOf(valueType); f.kind == nil {
			if sf.Type.Kind() != reflect.Struct {
				panic(fmt.Sprintf("%s has type %s, which no setting can have", where, sf.Type))
			}
			b.grow(f)
			continue
		}
		switch accepts := sf.Tag.Get("accepts"); {
		case accepts == "integer":
			f.kind = countKind{}
		case accepts == "string":
			f.kind = textOrListKind{}
		case accepts == "mapping":
			f.kind = mappingKind{}
		case f.hasEntries():
			f.origins, f.overrides = map[string]Source{}, section
		}
		if f.overrides != nil && !f.hasEntries() {
			f.help, f.limits, f.initial = f.overrides.help, f.overrides.limits, f.overrides.initial
			continue
		}
		if f.help == "" {
			panic(where + " has no help")
		}
		if err := f.readTags(sf); err != nil {
			panic(fmt.Sprintf("%s: %v", where, err))
		}
	}
}

// readTags takes limits and default of a value from its tags. A zero value that is no default by
// choice is within the limits too, or the template could not be loaded.
func (f *field) readTags(sf reflect.StructField) (err error) {
	if f.limits, err = readLimits(f.kind, sf.Tag); err != nil {
		return err
	}
	text, ok := sf.Tag.Lookup("default")
	if !ok {
		if f.initial = reflect.Zero(sf.Type); f.inEntry() {
			return nil
		}
		return f.limits.check(f.kind, f.initial)
	}
	f.initial, err = f.parse(text)
	return err
}

// parse reads text as --set and the tags have it, limits included.
func (f *field) parse(text string) (reflect.Value, error) {
	v, err := f.kind.parse(text)
	if err == nil {
		err = f.limits.check(f.kind, v)
	}
	return v, err
}

// reset puts the defaults of f and of what is below it in place.
func (b *Binding) reset(f *field, keep ...string) {
	if f.isSection() {
		for _, child := range f.fields {
			b.reset(child, keep...)
		}
	} else if !slices.Contains(keep, f.key) {
		f.set(f.initial, Source{})
	}
}

// set gives f a value. Lists are copied: the caller may append to what it finds in its struct.
func (f *field) set(v reflect.Value, from Source) {
	switch list := v.Interface().(type) {
	case string:
		v = reflect.ValueOf(f.expand(list))
	case []string:
		var items []string
		for _, item := range list {
			items = append(items, f.expand(item))
		}
		v = reflect.ValueOf(items)
	case []float64:
		v = reflect.ValueOf(slices.Clone(list))
	}
	if f.target.Kind() == reflect.Pointer {
		pointer := reflect.New(v.Type())
		pointer.Elem().Set(v)
		v = pointer
	}
	f.target.Set(v)
	if f.source = from; f.hasEntries() {
		clear(f.origins)
	} else if f.inEntry() {
		f.origins[f.key] = from
	}
}

func (f *field) expand(value string) string {
	if f.isInput {
		return text.WithS3Scheme(text.ExpandHome(value))
	} else if f.key == "run.storage_path" {
		return text.WithS3Scheme(value)
	}
	return value
}

// values calls yield for each value below section, in the order of the structs.
func (section *field) values(yield func(*field)) {
	for _, f := range section.children() {
		if !f.isSection() {
			yield(f)
		}
		f.values(yield)
	}
}

// Keys returns the keys of all values, dotted, in the order of the structs. A list of entries is
// followed by the keys of those that it has.
func (b *Binding) Keys() []string {
	var keys []string
	b.root.values(func(f *field) { keys = append(keys, f.key) })
	return keys
}

// Sources returns where the value of each key came from.
func (b *Binding) Sources() map[string]Source {
	sources := map[string]Source{}
	b.root.values(func(f *field) { sources[f.key] = f.source })
	return sources
}
