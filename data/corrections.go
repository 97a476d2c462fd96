package data

import (
	"crypto/sha256"
	"fmt"
	"slices"
)

// corrections lists the ways in which a dataset is read otherwise than by
// earlier releases, as phrases for the user. A dataset without any keeps the
// cache key and fingerprint that it had. It is not safe for concurrent use.
type corrections struct {
	names []string
	salts []string // the names that are part of the key
}

// Corrections that change the tokens of unchanged documents. Their text is part
// of the cache key, so it must not be edited.
const (
	singleEndToken  = "text that has its end token gets no second one"
	exactTemplate   = "the chat template is rendered as Jinja2 renders it"
	trainedOpening  = "the start of a reply that the generation prompt lacks, such as <think>, is trained on"
	matchedThinking = "enable_thinking follows whether a chat has reasoning"
	rewrittenReply  = "reasoning and calls are written into a reply whose template prints only its content"
)

// correct records a correction that changes the documents. The key is a hash of
// the documents, so it changes by itself.
func (c *corrections) correct(name string) { c.names = insertSorted(c.names, name) }

// correctTokens records a correction that changes how documents are tokenized.
func (c *corrections) correctTokens(name string) {
	c.correct(name)
	c.salts = insertSorted(c.salts, name)
}

// correctedKey returns the cache key of data that earlier releases stored under key.
func (c *corrections) correctedKey(key [32]byte) [32]byte {
	if len(c.salts) == 0 {
		return key
	}
	return sha256.Sum256(fmt.Appendf(key[:], "%q", c.salts))
}

func insertSorted[T int32 | string](set []T, v T) []T {
	if i, found := slices.BinarySearch(set, v); !found {
		return slices.Insert(set, i, v)
	}
	return set
}
