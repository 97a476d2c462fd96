#!/usr/bin/env bash
# Fails if the exported Go API is incompatible with that of a commit: tools/apidiff.sh COMMIT
set -euo pipefail
cd "$(dirname "$0")/.."
apidiff=$PWD/.cache/tools/apidiff
module=$(go list -m)
# -trimpath lets both trees share the build cache. The tag includes the simulator's API.
export GOFLAGS='-trimpath -tags=sim'

if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
	echo "commit $1 is not in this clone; run git fetch --unshallow" >&2
	exit 1
fi
old=$(mktemp -d)
trap 'rm -rf "$old"' EXIT
git archive "$1" | tar -x -C "$old"
(cd "$old" && "$apidiff" -m -w api "$module")

# apidiff exits with 0 even when it reports changes.
changes=$("$apidiff" -m -incompatible "$old/api" "$module" 2> >(grep -v '^Ignoring internal package' >&2))
if [ -n "$changes" ]; then
	printf '%s\n' "$changes" "FAIL: the changes above break the Go API of $1" >&2
	exit 1
fi
echo "the Go API is compatible with $1"
