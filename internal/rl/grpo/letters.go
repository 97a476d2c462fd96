package grpo

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// checkLetters rejects opened code that gets an option's text or index where the templates expect its letter.
func (g *Grader) checkLetters(prompts []*data.Prompt) error {
	if g.Data.Allows(data.AllowTemplateMismatch) {
		return nil
	}
	for _, dataset := range g.Data.Datasets() {
		templates, _ := rowdecode.Options{Template: dataset.Template}.CompileTemplates() // the rows have been read with them
		path := templates.LetteredPath()
		column, _, _ := strings.Cut(path, ".")
		if path == "" || !g.functions.PassesGroundTruth() && !slices.Contains(g.CodeColumns(), column) {
			continue
		}
		for _, p := range prompts {
			v := columns.Get(gjson.Parse(p.Row), path)
			cell := strings.TrimSpace(v.String())
			isOwnLetter := len(cell) == 1 && unicode.IsUpper(rune(cell[0])) && strings.Contains(p.Answer, cell) // perhaps within tags
			if v.Exists() && cell != strings.TrimSpace(p.Answer) && !isOwnLetter {
				return fmt.Errorf("%s: the expected reply is %.40q, but the Python code gets %.40s from %.40q%s",
					p.Where, p.Answer, text.Safef("%s", v.Raw), path, text.Remedies(
						"store the letters in that column, if the code compares replies with it",
						"add "+data.AllowTemplateMismatch+" to data.allow, if the code converts the value or ignores it"))
			}
		}
	}
	return nil
}
