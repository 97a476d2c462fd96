package chat

// Vocabulary is what StopTokens needs of a tokenizer.
type Vocabulary interface {
	Encode(dst []int32, text string) []int32
	TokenBytes(id int32) []byte
	Special(id int32) bool
}

// StopTokens returns the token with which the template ends a reply. The result is
// empty if the template ends replies with ordinary text, or rejects the probe.
func (t *Template) StopTokens(v Vocabulary) []int32 {
	ending, err := t.ReplyEnding()
	if err != nil {
		return nil
	}
	for _, id := range v.Encode(nil, ending) {
		// Some tokenizers do not mark their chat tokens as special.
		if token := v.TokenBytes(id); v.Special(id) || len(token) > 4 && token[0] == '<' && token[len(token)-1] == '>' {
			return []int32{id}
		}
	}
	return nil
}
