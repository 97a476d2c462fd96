package deploy

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// leadingKeys come first in a mapping, in this order. Other keys follow alphabetically.
var leadingKeys = []string{
	"apiVersion", "kind", "name", "namespace", "groupName", "replicas", "minReplicas", "image", "working_dir",
	"submissionMode", "entrypoint", "runtimeEnvYAML", "activeDeadlineSeconds", "preRunningDeadlineSeconds", "backoffLimit", "shutdownAfterJobFinishes", "ttlSecondsAfterFinished",
	"deletionStrategy", "policy",
	"rayVersion", "authOptions", "serviceAccountName", "nodeSelector", "tolerations", "affinity", "podSelector", "policyTypes",
}

// meaningfulIfEmpty are the keys for which {} differs from no value.
var meaningfulIfEmpty = map[string]bool{"emptyDir": true, "namespaceSelector": true}

// needsEscapes matches strings that survive every YAML parser only in double quotes:
// leading white space, Unicode line breaks, and the merge key.
var needsEscapes = lazyregexp.New(`^\s|[\x{85}\x{2028}\x{2029}]|^<<$`)

// encodeYAML writes a value with JSON tags as YAML for people to read: the important
// keys first, and without the status and the empty fields that Kubernetes types emit.
func encodeYAML(v any) ([]byte, error) {
	text, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	var tree map[string]any
	if err := json.Unmarshal(text, &tree); err != nil {
		return nil, err
	}
	delete(tree, "status")
	node, err := toNode(tree)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	if err := encoder.Encode(node); err != nil {
		return nil, err
	}
	err = encoder.Close()
	return out.Bytes(), err
}

func toNode(v any) (*yaml.Node, error) {
	node := new(yaml.Node)
	var children []any
	switch v := v.(type) {
	case []any:
		node.Kind, children = yaml.SequenceNode, v
	case map[string]any:
		node.Kind = yaml.MappingNode
		rest := slices.DeleteFunc(slices.Sorted(maps.Keys(v)), func(key string) bool { return slices.Contains(leadingKeys, key) })
		for _, key := range slices.Concat(leadingKeys, rest) {
			if _, set := v[key]; set && meaningfulIfEmpty[key] || !isEmpty(v[key]) {
				children = append(children, key, v[key])
			}
		}
	case string:
		if needsEscapes.MatchString(v) {
			return &yaml.Node{Kind: yaml.ScalarNode, Style: yaml.DoubleQuotedStyle, Value: v}, nil
		}
		return node, node.Encode(v)
	default:
		return node, node.Encode(v)
	}
	for _, child := range children {
		n, err := toNode(child)
		if err != nil {
			return nil, err
		}
		node.Content = append(node.Content, n)
	}
	return node, nil
}

// isEmpty reports whether v is null, or a mapping of nothing but empty values.
func isEmpty(v any) bool {
	fields, isMap := v.(map[string]any)
	for _, field := range fields {
		if !isEmpty(field) {
			return false
		}
	}
	return isMap || v == nil
}
