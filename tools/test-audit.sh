#!/usr/bin/env bash
# Fails if a test in the repository ran in no CI step, because it was skipped, filtered out or never
# compiled: tools/test-audit.sh RESULTS_DIRECTORY (written by tools/gotest.sh).
set -euo pipefail
cd "$(dirname "$0")/.."
export LC_ALL=C
optional=.ci/optional-tests.txt

# Each list has one "DIRECTORY TEST" per line.
declared=$(git grep -oE '^func (Test|Fuzz)\w+' -- '*_test.go' ':!*/testdata/*' |
	sed -E '/ TestMain$/d; s|/[^/]*:func | |' | sort -u)
ran=$(find "$1" -type f -exec cat {} + |
	sed -nE 's#.*"Action":"(pass|fail)","Package":"'"$(go list -m)"'/([^"]+)","Test":"([^"/]+)".*#\2 \3#p' | sort -u)
missing=$(comm -23 <(echo "$declared") <(echo "$ran"))
unexpected=$(comm -23 <(echo "$missing") <(sort "$optional"))

if [ -n "$unexpected" ]; then
	printf '%s\n' "$unexpected" "FAIL: no CI step ran the tests above; add them to a step, or to $optional with the reason" >&2
	exit 1
fi
[ -z "$missing" ] || printf '%s\n' "Not run (see $optional):" "$missing"
echo "$(wc -l <<<"$ran") tests ran"
