package data

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

var (
	textPatterns   = append([]string{"*.txt", "*.text"}, sourcePatterns...)
	markupPatterns = strings.Fields("*.md *.rst *.tex *.org *.html")
	sourcePatterns = slices.Concat(markupPatterns, scriptPatterns)
	scriptPatterns = strings.Fields(`*.go *.py *.c *.h *.cc *.cpp *.cxx *.hpp *.cu *.cuh *.rs *.java *.kt *.scala *.js *.jsx *.ts *.tsx *.rb *.php *.cs
	*.swift *.jl *.lua *.pl *.r *.hs *.ml *.sh *.sql *.proto *.css *.yaml *.yml *.toml requirements*.txt`)
)

// workbookPattern leaves out the lock file that Excel keeps beside an open workbook.
const workbookPattern = "[^~]*.xlsx"

// isSource reports whether a file is source code or markup.
func isSource(name string) bool { return matchesAny(sourcePatterns, filepath.Base(name)) }

func isScript(name string) bool { return matchesAny(scriptPatterns, filepath.Base(name)) }

// cardPatterns match the text files that accompany a dataset.
var cardPatterns = []string{"readme*", "licen[sc]e*"}

func isCard(name string) bool {
	return matchesAny(cardPatterns, strings.ToLower(name)) && !dataset.IsTable(name)
}

func compressed(patterns ...string) (all []string) {
	for _, p := range patterns {
		all = append(all, p+".gz", p+".zst")
	}
	return all
}

// patternGroups returns the file name patterns for directories. selectGroup reads only
// one group, so that fixtures in a source tree, or metadata
// next to a dataset, do not become training data.
func (s Settings) patternGroups() [][]string {
	switch {
	case len(s.Include) > 0:
		return [][]string{s.Include}
	case s.Format == FormatText:
		return [][]string{textPatterns, compressed("*.txt")}
	case s.Format == rows.Arrow:
		return [][]string{{"*.arrow", "*.feather"}}
	case s.Format == rows.XLSX:
		return [][]string{{workbookPattern}}
	case !isAuto(s.Format):
		return [][]string{{"*." + s.Format}, compressed("*." + s.Format)}
	}
	tables := []string{"*.jsonl", "*.ndjson", "*.csv", "*.tsv"}
	groups := [][]string{
		textPatterns,
		slices.Concat(tables, compressed(tables...), compressed("*.json", "*.txt"), []string{"*.parquet", "*.arrow", "*.feather"}),
		{"*.json"},
		{workbookPattern},
	}
	// The objective sets preferenceRows in place of auto, which must not select other files.
	if s.Template.IsSet() || !isAuto(s.Rows) && s.Rows != rowdecode.PreferenceRows {
		return groups[1:]
	}
	return groups
}

// Includes reports whether a file with this base name may be read when a path names its
// directory, as data or as the description of a dataset.
func (s Settings) Includes(name string) bool {
	return dataset.IsDescription(name) || matchesAny(slices.Concat(s.patternGroups()...), name)
}

// describePatterns summarizes patternGroups for an error message.
func (s Settings) describePatterns() string {
	const maxShown = 3
	var shown []string
	for _, patterns := range s.patternGroups() {
		if len(s.Include) == 0 && len(patterns) > maxShown {
			patterns = append(patterns[:maxShown:maxShown], "...")
		}
		shown = append(shown, patterns...)
	}
	return "the patterns " + strings.Join(shown, " ")
}

func matchesAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		ok, _ := filepath.Match(pattern, name)
		return ok
	})
}
