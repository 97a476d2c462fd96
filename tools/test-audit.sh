#!/usr/bin/env bash
# Fails if a test ran in no CI step, because it was skipped, filtered out or never compiled, or if a
# subtest was skipped and ran in no other step: tools/test-audit.sh RESULTS_DIRECTORY (written by tools/gotest.sh).
set -euo pipefail
cd "$(dirname "$0")/.."
export LC_ALL=C
results=$1
optional=.ci/optional-tests.txt
module=$(go list -m)

# Each list has one "DIRECTORY TEST" or "DIRECTORY TEST/SUBTEST" per line.
tests_with() { # ACTION_PATTERN
	find "$results" -type f -exec grep -hE "\"Action\":\"($1)\"" {} + |
		sed -nE 's#.*"Package":"'"$module"'/([^"]+)","Test":"(([^"\\]|\\.)+)".*#\1 \2#p' | sort -u || true
}
declared=$(git grep -oE '^func (Test|Fuzz)\w+' -- '*_test.go' ':!*/testdata/*' | sed -E '/ TestMain$/d; s|/[^/]*:func | |')
ran=$(tests_with 'pass|fail')
missing=$(comm -23 <({ echo "$declared" && tests_with skip; } | sort -u) <(echo "$ran"))
unexpected=$(comm -23 <(echo "$missing") <(sort "$optional"))

[ -z "$missing" ] || printf '%s\n' "Not run (see $optional):" "$missing"
levels=$(sed -n 's|^cpu TestKernelLevel/||p' <<<"$missing" | paste -sd' ' -)
! grep -qx 'cpu TestKernelLevel' <<<"$missing" || levels=all
echo "CPU kernel levels that did not run: ${levels:-none}"
if [ -n "$unexpected" ]; then
	printf '%s\n' "FAIL: no CI step ran these tests; add them to a step, or to $optional with the reason:" "$unexpected" >&2
	exit 1
fi
echo "$(grep -cvE ' [^/]*/' <<<"$ran") tests and $(grep -cE ' [^/]*/' <<<"$ran") subtests ran"
