#!/usr/bin/env bash
# Like changed.sh, but leaves out Go and PTX files in which only the layout differs: tools/changed-code.sh COMMIT [PATHSPEC...]
# The current directory must be the repository's root.
set -euo pipefail

# Prints the tokens of Go source, with strings and comments, but without the list of imports or the comma before a closing bracket.
tokens() {
	perl -0777 -ne 's/^import \(.*?^\)//ms; print "$&\n" while m~"(\\.|[^"\\])*"|\x27(\\.|[^\x27\\])*\x27|`[^`]*`|//[^\n]*|/\*.*?\*/|,(?!\s*[)}])|\w+|[^\s,]~gs'
}

# Prints PTX without the digest of its sources and their line numbers.
instructions() {
	grep -vE '^(// sources |\s*\.loc\s)'
}

has_same_tokens() { # COMMIT FILE
	local old new filter=tokens
	[[ $2 != *.ptx ]] || filter=instructions
	[[ $2 =~ \.(go|ptx)$ && -e $2 ]] && old=$(git show "$1:$2" 2>/dev/null | "$filter") && new=$("$filter" <"$2") && [ "$old" = "$new" ]
}

"$(dirname "$0")/changed.sh" "$@" | while IFS= read -r file; do
	has_same_tokens "$1" "$file" || echo "$file"
done
