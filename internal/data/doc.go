// Package data turns files into packs: fixed-length sequences of token ids with
// their targets and document boundaries.
//
// A document is a text file or one row of a dataset. A first pass over the files
// (scan.go) splits off the held-out (validation) set, and shows each document to the
// audits. A second pass tokenizes them into a token file, which is memory-mapped.
// Both decode rows in parallel (rows_decodeahead.go), and the cache keeps the results of
// both (cache_scan.go, cache.go). A Dataset packs one split of the token file, and a
// Sampler selects the packs of a training step.
//
// Plain text is concatenated and cut at the sequence length (pack_cuts.go), unless
// Settings.WholeRows packs it like examples (pack_wholerows.go). Examples, meaning
// chats and prompt/completion pairs, are packed whole and carry a loss mask.
// With Settings.SharePrefixes they are grouped by long prefixes (pack_prefixgroups.go),
// planned once (pack_treeplan.go) and read as prefix trees (pack_trees.go). A chat is
// tokenized reply by reply (chat_replies.go), and may be a tree itself (chat_forks.go).
//
// Settings.Sources mixes datasets in one token file. Each is read with its own settings
// (sources.go, sources_corpus.go), and repeated only when it is packed (pack_mixture.go).
//
// Packs depend only on the documents, the tokenizer and the settings, so runs
// are reproducible. The package knows nothing of devices, models or ranks.
package data
