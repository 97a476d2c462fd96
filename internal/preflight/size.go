package preflight

import (
	"fmt"
	"strconv"
	"strings"
)

// ParseSize parses a positive size such as 24GiB, 16GB or 1000.
func ParseSize(s string) (int64, error) {
	units := map[string]float64{
		"": 1, "b": 1, "kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40, "kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12,
	}
	at := len(s) - len(strings.TrimLeft(s, "0123456789."))
	unit, ok := units[strings.ToLower(strings.TrimSpace(s[at:]))]
	n, err := strconv.ParseFloat(s[:at], 64)
	if err != nil || !ok || n*unit < 1 || n*unit >= 1<<63 {
		return 0, fmt.Errorf("invalid size %q; use a form such as 24GiB or 16GB", s)
	}
	return int64(n * unit), nil
}
