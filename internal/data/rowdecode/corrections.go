package rowdecode

import (
	"crypto/sha256"
	"fmt"
	"slices"
)

// Corrections lists the ways in which a dataset is read otherwise than by
// earlier releases, as phrases for the user. A dataset without any keeps the
// cache key and fingerprint that it had. It is not safe for concurrent use.
type Corrections struct {
	Names []string
	Salts []string // the names that are part of the key
}

// Corrections that change the tokens of unchanged documents. Their text is part
// of the cache key, so it must not be edited.
const (
	SingleEndToken  = "text that has its end token gets no second one"
	ExactTemplate   = "the chat template is rendered as Jinja2 renders it"
	TrainedOpening  = "the start of a reply that the generation prompt lacks, such as <think>, is trained on"
	matchedThinking = "enable_thinking follows whether a chat has reasoning"
	episodeThinking = "the replies between two questions share a thinking mode"
	rewrittenReply  = "reasoning and calls are written into a reply whose template prints only its content"
)

// Correct records a correction that changes the text of the documents. It adds no salt to the
// cache key, because that key already hashes their text.
func (c *Corrections) Correct(name string) { c.Names = withName(c.Names, name) }

// CorrectTokens records a correction that changes how documents are tokenized.
func (c *Corrections) CorrectTokens(name string) {
	c.Correct(name)
	c.Salts = withName(c.Salts, name)
}

// CorrectedKey returns the cache key of data that earlier releases stored under key.
func (c *Corrections) CorrectedKey(key [32]byte) [32]byte {
	if len(c.Salts) == 0 {
		return key
	}
	return sha256.Sum256(fmt.Appendf(key[:], "%q", c.Salts))
}

// withName returns a sorted set of names that includes name. It leaves set unchanged, so decoders may share one.
func withName(set []string, name string) []string {
	if slices.Contains(set, name) {
		return set
	}
	return slices.Sorted(slices.Values(append(slices.Clip(set), name)))
}
