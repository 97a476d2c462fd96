package columns

import (
	"cmp"
	"slices"
	"strings"
	"unicode"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// valueKind is what the sampled values of a column are. A later kind is likelier to be part of the task.
type valueKind int

const (
	unclassified valueKind = iota
	constant               // also empty
	identifiers            // ids, links, file names, timestamps and bytes
	numbers                // and booleans
	words
	sentences // also code, and lists of several words
)

var (
	link = lazyregexp.New(`^(?:\w+://|www\.|data:\w+/)\S*$|^[^\s?!]*\.[a-zA-Z]\w{1,6}$|^\.{0,2}/\S+$`)
	// code matches an id such as q-17, a hash or a UUID, if it also has a digit.
	code      = lazyregexp.New(`^[\w.:/#@|~-]+=*$`)
	timestamp = lazyregexp.New(`^\d{1,4}[-/.]\d\d?[-/.]\d{1,4}(?:[T ]\d\d?:\d\d[\d:.]* ?(?:[A-Z]{1,4}|[+-][\d:]+)?)?$`)
	idWords   = strings.Fields("id idx index uid uuid guid key hash")
)

// kind goes by most values. A name only tells an id from a word or a number that looks the same.
func (c *column) kind() valueKind {
	if c.valueKind != unclassified {
		return c.valueKind
	}
	name := strings.Split(c.name, "_")
	c.valueKind = kindOf(c, hasWord(name[len(name)-1:], idWords))
	return c.valueKind
}

func kindOf(c *column, namedAsID bool) valueKind {
	const maxTexts, tokenList = 16, 4
	if !slices.ContainsFunc(c.values, func(v gjson.Result) bool { return v.Raw != c.values[0].Raw }) || len(c.filled) == 0 {
		return constant
	}
	var counts [sentences + 1]int
	for _, v := range c.filled {
		kind, wordCount := numbers, 0
		if texts := firstTexts(v, maxTexts); texts != nil {
			kind = identifiers
			for _, text := range texts {
				own := kindOfText(strings.TrimSpace(text), namedAsID)
				kind = max(kind, own)
				if own == words {
					wordCount++
				}
			}
		}
		if wordCount >= tokenList && v.IsArray() {
			kind = sentences
		}
		counts[kind]++
	}
	if 3*counts[sentences] > len(c.filled) { // short ones look like words
		return sentences
	}
	kind := valueKind(slices.Index(counts[:], slices.Max(counts[:])))
	if kind == numbers && c.countsRows() {
		return identifiers
	}
	return kind
}

func kindOfText(text string, namedAsID bool) valueKind {
	const wideBytes = 8 // Chinese and Japanese have no spaces
	_, isNumber := chat.Flag(jsonString(text))
	hasSpace := strings.ContainsFunc(text, unicode.IsSpace)
	switch {
	case text == "", text == rows.Binary, namedAsID && !hasSpace, len(text) < 64 && timestamp.MatchString(text):
		return identifiers
	case isNumber:
		return numbers
	case !hasSpace && (link.MatchString(text) || code.MatchString(text) && strings.ContainsAny(text, "0123456789")):
		return identifiers
	case strings.Count(text, " ")+strings.Count(text, "\n") > 1 || len(text) > len([]rune(text))+wideBytes && !isSpaced(text):
		return sentences
	}
	return words
}

// isSpaced reports whether text is in an alphabet, where two words are no sentence.
func isSpaced(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool {
		return unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Hangul,
			unicode.Thai, unicode.Lao, unicode.Khmer, unicode.Myanmar)
	})
}

// countsRows reports whether the column numbers the rows: its values are distinct integers, and its name is
// that of metadata or of a counter, such as "line" or "Unnamed: 0".
func (c *column) countsRows() bool {
	seen := map[int]bool{}
	for _, v := range c.filled {
		n, ok := integer(v)
		if !ok || seen[n] {
			return false
		}
		seen[n] = true
	}
	return chat.IsMetadata(lastKey(c.path)) || c.hasWord(strings.Fields("no nr row line seq unnamed"))
}

// flag reads a cell of a column per class. An empty one is not set.
func flag(v gjson.Result) (set, ok bool) {
	n, ok := chat.Flag(v)
	return n == 1, ok && (n == 0 || n == 1) || v.Type == gjson.Null || v.Type == gjson.String && strings.TrimSpace(v.Str) == ""
}

// holdsFlags reports whether the column has only 0 and 1, or false and true.
func (c *column) holdsFlags() bool {
	return len(c.filled) > 0 && !slices.ContainsFunc(c.filled, func(v gjson.Result) bool { _, ok := flag(v); return !ok })
}

// holdsTokens reports whether the values are lists of several single words, such as a sentence's tokens.
func (c *column) holdsTokens() bool {
	return c.most(func(v gjson.Result) bool {
		items := v.Array()
		hasSpace := func(item gjson.Result) bool { return strings.Contains(item.Str, " ") || len(item.Str) > 40 }
		return isTextList(v) && len(items) > 3 && !slices.ContainsFunc(items, hasSpace)
	})
}

// holdsKeywords reports whether the values are lists of short phrases.
func (c *column) holdsKeywords() bool {
	const maxBytes = 30 // on average
	return c.most(func(v gjson.Result) bool {
		return isTextList(v) && len(strings.Join(Texts(v), "")) < maxBytes*len(v.Array())
	})
}

// holdsSentences reports whether most values have sentences, even if those are the same in every row.
func (c *column) holdsSentences() bool { return c.most(hasSentences) }

func hasSentences(v gjson.Result) bool {
	const maxTexts = 16
	return slices.ContainsFunc(firstTexts(v, maxTexts), func(text string) bool {
		return kindOfText(strings.TrimSpace(text), false) == sentences
	})
}

// aboutDatasetWords name the sentences that describe a file of rows.
var aboutDatasetWords = strings.Fields("description about canary citation copyright readme keyword metric statistic arg hyperparameter parameter")

// IsDocumentText reports whether a member beside a list has text that the list's items may be about.
func IsDocumentText(name string, v gjson.Result) bool {
	isText := v.Type == gjson.String || isTextList(v)
	return isText && hasSentences(v) && !chat.IsMetadata(name) && !hasWord(chat.NameWords(name), aboutDatasetWords)
}

// isDocumentText applies IsDocumentText to a column beside the list of a table of items, or to a member of such a column.
func (t *Table) isDocumentText(c *column) bool {
	top := cmp.Or(c.parent, c)
	if top.parent != nil || top.isList || top.path == t.each.Column() ||
		c.hasWord(solutionWords) || top.hasWord(solutionWords) || c.holdsKeywords() {
		return false
	}
	return c.most(func(v gjson.Result) bool { return IsDocumentText(top.path, v) && IsDocumentText(lastKey(c.path), v) })
}
