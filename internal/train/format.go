package train

import "github.com/gofsdp/gofsdp/internal/base/text"

// Number formats a count with its noun: "1 step", "2 batches".
func Number(n int, thing string) string { return text.Count(n, thing) }

// Bytes formats a size in binary units: "2.13 GiB".
func Bytes(n int64) string { return text.Bytes(n) }
