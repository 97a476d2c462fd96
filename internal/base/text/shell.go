package text

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

var shellWord = lazyregexp.New(`^[\w./-][\w./:=,@+-]*$`)

// ShellJoin quotes words so that a POSIX shell reads each as one literal argument.
func ShellJoin(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = word
		if !shellWord.MatchString(word) {
			quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}

// WithS3Scheme returns a URL with one of Hadoop's schemes for S3, as Spark prints it, with s3://. It keeps other text.
func WithS3Scheme(path string) string {
	if scheme, rest, ok := strings.Cut(path, "://"); ok && (scheme == "s3a" || scheme == "s3n") {
		return "s3://" + rest
	}
	return path
}

// ExpandHome resolves a leading ~/, which no shell has expanded in a file or in KEY=~/PATH.
func ExpandHome(path string) string {
	if rest, ok := strings.CutPrefix(path, "~/"); ok {
		if home, err := os.UserHomeDir(); err == nil {
			return filepath.Join(home, rest)
		}
	}
	return path
}
