package pack

import "sort"

// A chat whose replies are printed otherwise in its history is a tree. Its tokens are stored in
// depth-first order, as branches, and each reply comes before the history continues. Every branch
// starts with a masked token, so the last token of the one before has no target.

// Fork is the start of a branch: the token at that index continues the first depth tokens of the
// path to the token before it. The token file has these two numbers after the document's tokens.
type Fork struct{ At, Depth int64 }

// MaxForkNesting is the most states that a recurrent model saves for one chat. Turns need one. A
// second is for tool calls of which only some have reasoning.
const MaxForkNesting = 2

// branches are those of one document. Branch 0 starts at the root, and so has no stored fork.
type branches struct {
	file          *File
	doc           int32
	tokens, forks int64
}

func (t *File) branches(doc int32) branches {
	if !t.forked {
		return branches{t, doc, t.Length(doc), 0}
	}
	e := t.Entry(doc)
	return branches{t, doc, e.Tokens, e.Forks}
}

// start returns the fork of branch k. After the last branch, it is the document's end.
func (b branches) start(k int64) Fork {
	switch {
	case k == 0:
		return Fork{}
	case k > b.forks:
		return Fork{At: b.tokens}
	}
	at := b.tokens + 2*(k-1)
	return Fork{int64(b.file.Token(b.doc, at)), int64(b.file.Token(b.doc, at+1))}
}

// find returns the branch of a token.
func (b branches) find(at int64) int64 {
	return int64(sort.Search(int(b.forks), func(k int) bool { return b.start(int64(k)+1).At > at }))
}

// depth returns the number of a token's ancestors.
func (b branches) depth(at int64) int64 {
	f := b.start(b.find(at))
	return f.Depth + at - f.At
}

// longestPath returns the length of the sequence that holds any one reply with its prompt.
func (b branches) longestPath() (n int64) {
	for k := range b.forks + 1 {
		f := b.start(k)
		n = max(n, f.Depth+b.start(k+1).At-f.At)
	}
	return n
}

// trunk returns the number of tokens that all branches have in common.
func (b branches) trunk() int64 {
	n := b.tokens
	for k := range b.forks {
		n = min(n, b.start(k+1).Depth)
	}
	return n
}

// copyAncestors copies the ancestors of the token at index at to dst, without the NoLoss flag.
// The length of dst must be the token's depth.
func (b branches) copyAncestors(dst []int32, at int64) {
	for k, rest := b.find(at), dst; len(rest) > 0; k-- {
		if f := b.start(k); f.Depth < int64(len(rest)) {
			b.file.Copy(rest[f.Depth:], b.doc, f.At)
			rest = rest[:f.Depth]
		}
	}
	for i := range dst {
		dst[i] &^= NoLoss
	}
}

// treePiece is the tokens [from, to) of a tree, after a repetition of the history ancestors of
// the first. The zero value stands for a document that is not split.
type treePiece struct{ from, to, history int32 }

// split appends pieces that fit a sequence of that length. A branch that does not fit even alone
// loses its end, and is left out if it then has no target.
func (b branches) split(pieces []treePiece, length int64) []treePiece {
	before := len(pieces)
	for k := int64(0); k <= b.forks; {
		f := b.start(k)
		limit := f.At + length - f.Depth
		for k++; k <= b.forks && b.start(k+1).At <= limit; {
			k++
		}
		if to := min(b.start(k).At, limit); b.file.countTargets(b.doc, f.At, to) > 0 {
			pieces = append(pieces, treePiece{int32(f.At), int32(to), int32(f.Depth)})
		}
	}
	if len(pieces) == before { // no prompt fits
		from, to := truncate(b.start(1).At, b.file.Entry(b.doc).First, length)
		pieces = append(pieces, treePiece{int32(from), int32(to), 0})
	}
	return pieces
}

func (t *File) piece(doc int32) treePiece {
	if int(doc) >= len(t.pieces) {
		return treePiece{}
	}
	return t.pieces[doc]
}

// isLaterPiece reports whether a document continues a split tree. A tree counts as one example, at
// its first piece.
func (t *File) isLaterPiece(doc int32) bool {
	return t.piece(doc).from > 0 && doc > 0 && t.continues(doc-1)
}

func (t *File) countExamples(docs []int32) int {
	n := len(docs)
	for i := 0; t.pieces != nil && i < len(docs); i++ {
		if t.isLaterPiece(docs[i]) {
			n--
		}
	}
	return n
}
