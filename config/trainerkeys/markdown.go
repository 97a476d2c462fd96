package trainerkeys

import (
	"fmt"
	"strings"
)

// Markdown returns the tables as sections of the manual.
func Markdown() string {
	var b strings.Builder
	for _, t := range Trainers {
		writeSection(&b, t.Name, fmt.Sprintf("The defaults are those of %s.", t), t.files[0])
	}
	writeSection(&b, "transformers", "TRL, LLaMA-Factory and ms-swift also have these keys, unless their own tables list them.", "transformers")
	b.WriteString("\n## Other trainers\n\nAxolotl, Unsloth, slime, OpenRLHF and training scripts have no importer.\n")
	writeRules(&b, "Their keys", "In gofsdp", tables()["others"], Carried, Refused, Unused)
	return b.String()
}

func writeSection(b *strings.Builder, title, lead, file string) {
	fmt.Fprintf(b, "\n## %s\n\n%s\n", title, lead)
	t := tables()[file]
	writeRules(b, "Carried, with the default", "In gofsdp", t, Copied, Carried)
	writeRules(b, "Named if set otherwise", "How the run differs", t, Differs)
	writeRules(b, "Refused if set otherwise", "Why", t, Refused)
	writeRules(b, "Without effect", "In gofsdp", t, Unused)
}

func writeRules(b *strings.Builder, left, right string, t *table, outcomes ...Outcome) {
	fmt.Fprintf(b, "\n| %s | %s |\n|---|---|\n", left, right)
	for _, outcome := range outcomes {
		for _, rule := range t.rules {
			if rule.Outcome == outcome {
				fmt.Fprintf(b, "| %s | %s |\n", rule.describeKeys(), rule.describe())
			}
		}
	}
}

func (r *Rule) describeKeys() string {
	var keys, scopes []string
	for _, key := range r.Keys {
		if key.Default == "" {
			keys = append(keys, "`"+key.Name+"`")
		} else {
			keys = append(keys, "`"+key.Name+"="+key.Default+"`")
		}
	}
	for _, scope := range r.Scopes {
		scopes = append(scopes, string(scope))
	}
	if scopes != nil {
		return strings.Join(keys, ", ") + " (" + strings.Join(scopes, ", ") + ")"
	}
	return strings.Join(keys, ", ")
}

func (r *Rule) describe() string {
	text := r.Text
	if text == "" {
		text = r.Target
		for _, pair := range r.Values {
			if pair[0] != pair[1] {
				text += fmt.Sprintf("; %s is %s", pair[0], pair[1])
			}
		}
	}
	return OwnKey.ReplaceAllString(text, "`$0`")
}
