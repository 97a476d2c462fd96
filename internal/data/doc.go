// Package data turns files into packs: fixed-length sequences of token ids with
// their targets and document boundaries.
//
// A document is a text file or one row of a dataset. A first pass over the files
// (scan.go) splits off the held-out (validation) set, and shows each document to the
// audits. A second pass tokenizes them into a token file, which is memory-mapped.
// Both decode rows in parallel (rows_decodeahead.go), and the cache keeps the results of
// both (cache_scan.go, cache.go). Package pack has the token file, and packs its two splits.
// A chat is tokenized reply by reply (chat_replies.go).
//
// Settings.Sources mixes datasets in one token file. Each is read with its own settings
// (sources.go, sources_corpus.go), and repeated only when it is packed.
//
// Packs depend only on the documents, the tokenizer and the settings, so runs
// are reproducible. The package knows nothing of devices, models or ranks.
package data
