#!/usr/bin/env bash
# Runs exactly the tests that build tags add: tools/test-tagged.sh TAG[,TAG] PACKAGE...
# Tests are selected by their file's build constraint, so renaming one cannot drop it. Packages start in the given order.
set -euo pipefail
cd "$(dirname "$0")/.."
tag=$1
shift

test_files() { # GO_LIST_ARGUMENT...
	go list -e -f '{{range .TestGoFiles}}{{$.Dir}}/{{println .}}{{end}}{{range .XTestGoFiles}}{{$.Dir}}/{{println .}}{{end}}' "$@"
}

names=()
packages=()
while IFS=: read -r file declaration; do
	packages+=("${file%/*}")
	names+=("${declaration#func }")
done < <(test_files -tags "$tag" "$@" | grep -vxFf <(test_files "$@") | tr '\n' '\0' |
	xargs -0 grep -HoE '^func (Test|Fuzz|Example)\w*' | grep -v ' TestMain$')

if [ "${#names[@]}" = 0 ]; then
	echo "FAIL: build tag $tag adds no test to $*" >&2
	exit 1
fi
IFS='|'
exec tools/gotest.sh -count=1 -tags "$tag" -run "^(${names[*]})\$" "${packages[@]}"
