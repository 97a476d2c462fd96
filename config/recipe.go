package config

import (
	"fmt"
	"strings"

	"github.com/goccy/go-yaml/ast"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// recipe is the dotted keys of a file that may be another trainer's.
type recipe struct {
	keys    []string
	foreign []string // the last parts of those that gofsdp lacks and another trainer has
	known   int      // the number of those that gofsdp has
}

// recipeError returns one error for a file that was written for another trainer, and otherwise nil.
func (b *Binding) recipeError(file string, pairs []*ast.MappingValueNode) error {
	const minUnknown, minForeign = 8, 3
	var r recipe
	r.collect(b, "", pairs)
	unknown := len(r.keys) - r.known
	if unknown < max(minUnknown, 2*r.known) || len(r.foreign) < minForeign {
		return nil
	}
	switch trainer := trainerkeys.Recognize(r.keys); trainer {
	case nil:
		return fmt.Errorf("looks like another trainer's recipe: %d keys are unknown, such as %s\n"+
			"write a config with gofsdp init run.yaml --model MODEL --data FILE; docs/migrating.md shows how to port the other keys",
			unknown, r.foreign[0])
	case trainerkeys.Verl, trainerkeys.EasyR1, trainerkeys.VerlSFT, trainerkeys.MLX:
		return fmt.Errorf("looks like a recipe for %s; write a config from its command:\n  gofsdp init ported.yaml -- %s",
			trainer.Name, trainer.Command(text.ShellJoin(file), r.keys))
	default:
		return fmt.Errorf("looks like a recipe for %s; write a config from its command, with the number of GPUs that it ran on in place of 1:\n"+
			"  gofsdp init ported.yaml --recipe-gpus 1 -- %s", trainer.Name, trainer.Command(text.ShellJoin(file), r.keys))
	}
}

func (r *recipe) collect(b *Binding, prefix string, pairs []*ast.MappingValueNode) {
	for _, pair := range pairs {
		name, _ := plainKey(pair.Key)
		key := prefix + name
		if inner, _ := pairsOf(pair.Value); len(inner) > 0 {
			r.collect(b, key+".", inner)
			continue
		}
		r.keys = append(r.keys, key)
		name = key[strings.LastIndex(key, ".")+1:]
		if b.byKey[key] != nil {
			r.known++
		} else if trainerkeys.Advice(name, trainerkeys.SFT) != "" {
			r.foreign = append(r.foreign, name)
		}
	}
}
