package recipe

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
)

// flagValue is a flag of argparse with the words after it.
type flagValue struct {
	name  string
	value *value
}

// splitFlags reads --name VALUE ..., --name=VALUE, and --name alone as true.
func splitFlags(args []string) (flags []flagValue, err error) {
	for len(args) > 0 {
		if !strings.HasPrefix(args[0], "--") {
			return nil, fmt.Errorf("expected a flag such as --learning_rate, found %.40q; check the line ends and quotes of the command", args[0])
		}
		name, first, hasValue := strings.Cut(args[0][2:], "=")
		n := 1
		for n < len(args) && !isFlag(args[n]) {
			n++
		}
		words := args[1:n]
		args = args[n:]
		if hasValue {
			words = slices.Concat([]string{first}, words)
		}
		v := &value{text: "true"}
		if len(words) == 1 {
			v.text, v.quoted = words[0], words[0] == "" // argparse passes on an empty string, whereas YAML has null
		} else if len(words) > 1 {
			v.kind = listValue
			for _, word := range words {
				v.items = append(v.items, &value{text: word})
			}
		}
		flags = append(flags, flagValue{strings.ReplaceAll(name, "-", "_"), v})
	}
	return flags, nil
}

// isFlag follows argparse, for which a word with a space is a value.
func isFlag(word string) bool {
	name, _, _ := strings.Cut(word, "=")
	return strings.HasPrefix(name, "--") && !strings.ContainsAny(name, " \n")
}

// putFlags records flags, which may negate a key with no_, or abbreviate it.
func (r *Recipe) putFlags(flags []flagValue) {
	for _, f := range flags {
		if positive, ok := strings.CutPrefix(f.name, "no_"); ok && !r.knows(f.name) && r.knows(positive) {
			r.put(positive, &value{text: "false"})
		} else {
			r.put(r.unabbreviated(f.name), f.value)
		}
	}
}

func (r *Recipe) knows(name string) bool { return r.trainer.Find(r.trainer.Current(name)) != nil }

// unabbreviated returns the only key that starts with name, or else name.
func (r *Recipe) unabbreviated(name string) string {
	var matches []string
	for _, key := range r.trainer.Keys() {
		if strings.HasPrefix(key.Name, name) && !slices.Contains(matches, key.Name) {
			matches = append(matches, key.Name)
		}
	}
	if r.knows(name) || len(matches) != 1 || strings.HasSuffix(matches[0], "*") {
		return name
	}
	return matches[0]
}

// putOverrides records KEY=VALUE words. With nested, a mapping's items get dotted keys.
func (r *Recipe) putOverrides(args []string, nested bool) error {
	for _, arg := range args {
		name, written, ok := strings.Cut(arg, "=")
		if strings.TrimSpace(arg) == "" {
			continue
		} else if !ok || strings.HasPrefix(name, "-") {
			return fmt.Errorf("%s takes KEY=VALUE here, but the command has %.40q; init's own flags go before the --", r.trainer.Name, name)
		}
		name = strings.TrimLeft(strings.TrimSpace(name), "+")
		if nested {
			r.putTree(name, parseInline(written))
		} else {
			r.put(name, parseInline(written))
		}
	}
	return nil
}

// putFile records a file's keys. The variables under envKey count as the command's.
func (r *Recipe) putFile(path, envKey string) error {
	file, err := readMapping(path)
	if err != nil {
		return err
	}
	if r.trainer == trainerkeys.EasyR1 {
		r.putTree("", file)
		return nil
	}
	for i, name := range file.names {
		v := file.items[i]
		if name != envKey || envKey == "" {
			r.put(name, v)
			continue
		}
		for k, variable := range v.names {
			if r.getenv(variable) == "" {
				r.command.env[variable] = v.items[k].String()
			}
		}
	}
	return nil
}

// readNamedFile returns the text of the file that a key names, and reports a failure.
func (r *Recipe) readNamedFile(key, path string) string {
	content, err := readText(path)
	if err != nil {
		r.fail(key, "%v", err)
	}
	return content
}

// writeFile adds a file beside the config, and returns its path.
func (r *Recipe) writeFile(suffix, content string) string {
	path := r.options.Stem + "-" + suffix
	r.job.Files[path] = content
	return path
}
