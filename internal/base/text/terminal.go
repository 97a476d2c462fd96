package text

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

var terminalControls = lazyregexp.New(`[^\P{Cc}\n\t]|[\x{202A}-\x{202E}\x{2066}-\x{2069}]`)

// Safef is fmt.Sprintf for messages that may contain file names or data. It quotes control
// characters and bidirectional overrides as Go does, except for line feeds and tabs.
func Safef(format string, args ...any) string {
	return terminalControls.ReplaceAllStringFunc(fmt.Sprintf(format, args...), func(control string) string {
		return strings.Trim(strconv.QuoteToASCII(control), `"`)
	})
}
