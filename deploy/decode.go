package deploy

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	"go.yaml.in/yaml/v3"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// decode fills a Kubernetes type from YAML. Unlike the usual conversion through JSON, it
// records the line of every field and continues after an error, so that one pass reports
// all findings. The caller has ruled out alias cycles.
func (o *object) decode(path string, n *yaml.Node, v reflect.Value) {
	if n = resolveAlias(n); n.ShortTag() == "!!null" {
		return
	}
	_, custom := v.Addr().Interface().(json.Unmarshaler)
	switch {
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		o.decode(path, n, v.Elem())
	case v.Kind() == reflect.Struct && n.Kind == yaml.MappingNode && !custom:
		o.decodeStruct(path, n, v)
	case v.Kind() == reflect.Map && n.Kind == yaml.MappingNode:
		v.Set(reflect.MakeMap(v.Type()))
		for key, e := range entries(n) {
			item := reflect.New(v.Type().Elem()).Elem()
			o.lines[path+"."+key] = e.line
			o.decode(path+"."+key, e.value, item)
			v.SetMapIndex(reflect.ValueOf(key).Convert(v.Type().Key()), item)
		}
	case v.Kind() == reflect.Slice && n.Kind == yaml.SequenceNode:
		v.Set(reflect.MakeSlice(v.Type(), len(n.Content), len(n.Content)))
		for i, item := range n.Content {
			o.lines[index(path, i)] = item.Line
			o.decode(index(path, i), item, v.Index(i))
		}
	default:
		o.decodeLeaf(path, n, v)
	}
}

// removedFields are the fields that KubeRay 1.4.0 has, and the types of 1.8.0 lack. Their values are not decoded.
var removedFields = map[reflect.Type][]string{reflect.TypeFor[rayv1.RayJobSpec](): {"deletionPolicy"}}

func (o *object) decodeStruct(path string, n *yaml.Node, v reflect.Value) {
	fields := map[string]reflect.Value{}
	collectFields(v, fields)
	for key, e := range entries(n) {
		at := strings.TrimPrefix(path+"."+key, ".")
		o.lines[at] = e.line
		switch field, known := fields[key]; {
		case at == "status" || slices.Contains(removedFields[v.Type()], key):
		case known:
			o.decode(at, e.value, field)
		default:
			o.unknownField(at, key, slices.Concat(slices.Sorted(maps.Keys(fields)), removedFields[v.Type()]))
		}
	}
}

// collectFields indexes a struct's fields by JSON name, including inlined ones.
func collectFields(v reflect.Value, fields map[string]reflect.Value) {
	for i := range v.NumField() {
		f := v.Type().Field(i)
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
			fields[name] = v.Field(i)
		} else if f.Anonymous {
			collectFields(v.Field(i), fields)
		}
	}
}

// unknownField reports a likely typo as an error. Any other field may belong to a later
// KubeRay or Kubernetes release.
func (o *object) unknownField(path, key string, known []string) {
	for _, name := range known {
		if isTypo(key, name) {
			o.fail("schema", path, fmt.Sprintf("unknown field %q", key), "rename it to "+name)
			return
		}
	}
	o.warn("schema", path, fmt.Sprintf("KubeRay 1.4 to 1.8 have no field %q here", key), "check its indentation, or that your KubeRay version has it")
}

func isTypo(key, name string) bool {
	return text.EditDistance(strings.ToLower(key), strings.ToLower(name), 3) <= min(2, len(key)/3)
}

// yaml11Bool matches the extra booleans of YAML 1.1, which kubectl reads.
var yaml11Bool = lazyregexp.New(`^(?:([yY]|[yY]es|YES|[oO]n|ON)|[nN]|[nN]o|NO|[oO]ff|OFF)$`)

func (o *object) decodeLeaf(path string, n *yaml.Node, v reflect.Value) {
	var value any
	if m := yaml11Bool.FindStringSubmatch(n.Value); m != nil && n.Style == 0 {
		value = m[1] != ""
	} else if n.ShortTag() == "!!timestamp" || n.Decode(&value) != nil {
		value = n.Value
	}
	if encoded, err := json.Marshal(value); err == nil && json.Unmarshal(encoded, v.Addr().Interface()) == nil {
		return
	}
	fix := "correct the value or its indentation"
	switch {
	case strings.Contains(n.Value, "${"):
		fix = "substitute the variable first: envsubst < FILE | gofsdp deploy lint -"
	case v.Kind() == reflect.String && n.Kind == yaml.ScalarNode:
		fix = "put the value in quotes"
		v.SetString(n.Value) // the other rules can still check it
	}
	o.fail("schema", path, fmt.Sprintf("%s must be %s", path, describeType(v)), fix)
}

func describeType(v reflect.Value) string {
	switch {
	case v.Type() == reflect.TypeFor[resource.Quantity]():
		return "a quantity such as 4 or 160Gi"
	case v.Kind() == reflect.String:
		return "a string"
	case v.Kind() == reflect.Bool:
		return "true or false"
	case v.Kind() == reflect.Slice:
		return "a list"
	case v.CanInt():
		return "an unquoted integer"
	case v.CanFloat():
		return "an unquoted number"
	}
	return "a mapping"
}

// An entry is a value in a YAML mapping, with the line of its key.
type entry struct {
	line  int
	value *yaml.Node
}

// entries returns the entries of a mapping with merge keys (<<) applied. Other nodes
// have none.
func entries(n *yaml.Node) map[string]entry {
	own, merged := map[string]entry{}, map[string]entry{}
	n = resolveAlias(n)
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		switch key, value := n.Content[i], resolveAlias(n.Content[i+1]); {
		case key.ShortTag() != "!!merge":
			own[key.Value] = entry{key.Line, value}
		case value.Kind == yaml.SequenceNode:
			for _, source := range slices.Backward(value.Content) {
				maps.Copy(merged, entries(source))
			}
		default:
			maps.Copy(merged, entries(value))
		}
	}
	maps.Copy(merged, own)
	return merged
}

// lookup follows keys through mappings. It returns an empty node if one is missing.
func lookup(n *yaml.Node, keys ...string) *yaml.Node {
	for _, key := range keys {
		if n = entries(n)[key].value; n == nil {
			return new(yaml.Node)
		}
	}
	return n
}

func resolveAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

func index(path string, i int) string { return fmt.Sprintf("%s[%d]", path, i) }
