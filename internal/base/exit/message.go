package exit

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Messages returns err's distinct messages. One that starts with a config key is
// prefixed with the key's entry in sources, unless that is the zero value.
func Messages[S interface {
	comparable
	fmt.Stringer
}](err error, sources map[string]S) []string {
	var all []string
	var unset S
	for _, e := range Split(err) {
		text := Plain(e.Error())
		key, rest, found := strings.Cut(text, ": ")
		if source, known := sources[key]; found && known {
			text = key + ": " + Plain(rest)
			if source != unset {
				text = source.String() + ": " + text
			}
		}
		// Closing a resource often repeats the error that broke it.
		if !slices.ContainsFunc(all, func(earlier string) bool { return strings.HasSuffix(earlier, text) }) {
			all = append(all, text)
		}
	}
	return all
}

// Split returns the errors that errors.Join put together, and none for nil.
func Split(err error) []error {
	switch err.(type) {
	case nil:
		return nil
	case codedError, causedError:
		return Split(errors.Unwrap(err))
	}
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok || err.Error() != errors.Join(joined.Unwrap()...).Error() {
		return []error{err}
	}
	var all []error
	for _, e := range joined.Unwrap() {
		all = append(all, Split(e)...)
	}
	return all
}

var (
	// packageName begins the errors of packages that programs call, too.
	packageName = lazyregexp.New(`(?m)^(?:(?:fsdp|tokenizer|cpu|cuda|nccl|checkpoint|safetensors|no library|no device): )+`)
	// systemCall stands before the path in errors of package os.
	systemCall = lazyregexp.New(`\b(?:open|lstat|stat|statfs|mkdir|read|write|rename|readdirent|mmap) ([^\s:]+: (?:no such file|permission|not a directory|is a directory|no space|read-only|file name too long|too many|input/output))`)
	// partial is the name of a file before it gets its own.
	partial = lazyregexp.New(`(?:open |write |sync |rename )?\S+\.partial-\w+: `)
)

// Plain removes package prefixes, system call names and temporary file names.
func Plain(text string) string {
	text = partial.ReplaceAllString(text, "")
	return systemCall.ReplaceAllString(packageName.ReplaceAllString(text, ""), "$1")
}
