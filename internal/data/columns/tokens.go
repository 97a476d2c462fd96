package columns

import "slices"

// TokenRows is the value of data.rows for examples that are already tokenized.
const TokenRows = "tokens"

// TokenMasks may restrict the trained tokens of a row further than its labels. A 0 is not trained.
var TokenMasks = []string{"completion_mask", "assistant_masks", "loss_mask"}

// TokenLayout is that of tokenized examples, with transformers' names. Every layout of text precedes it.
var TokenLayout = Layout{
	Name: TokenRows, Prompt: "input_ids",
	Optional: append([]string{"labels", "attention_mask", "position_ids", "seq_lengths"}, TokenMasks...),
}

// TokenPairLayouts are those of tokenized preference pairs, with the names of TRL's releases.
var TokenPairLayouts = []Layout{
	{Name: PreferenceRows, Prompt: "prompt_input_ids", Answer: "chosen_input_ids", Rejected: "rejected_input_ids"},
	{Name: PreferenceRows, Prompt: "prompt_ids", Answer: "chosen_ids", Rejected: "rejected_ids"},
}

// AreTokenized reports whether rows with these columns are read as token ids, if data.rows is auto.
func AreTokenized(keys []string) bool {
	isPresent := func(l Layout) bool { return hasAll(keys, l.Columns()) }
	if slices.Contains(keys, TextRows) || slices.ContainsFunc(slices.Concat(Layouts, PairLayouts), isPresent) {
		return false
	}
	return isPresent(TokenLayout) || slices.ContainsFunc(TokenPairLayouts, isPresent)
}
