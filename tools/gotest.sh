#!/usr/bin/env bash
# Runs `go test` with the given arguments, and fails if a -run filter selects no test in one of the
# packages. Vet is off because `make lint` runs it.
#
# If TEST_RESULTS names a directory (CI sets it), the tests run uncached under gotestsum and their
# JSON events are saved there for tools/test-audit.sh, in a file that is named after TEST_PRIORITY.
# If LINK_CACHE names a directory, test binaries are linked only once.
# TEST_TIMEOUT replaces the timeout of 45 minutes per package; 0 is none.
set -euo pipefail

# With FULL=1, each commit has its own seed for testtier.Seed. Property tests follow it.
if [ -n "${FULL:-}" ] && commit=$(git rev-parse HEAD 2>/dev/null); then
	export GOFSDP_SEED=${GOFSDP_SEED:-$((16#${commit:0:8}))}
fi
export RAPID_SEED=${RAPID_SEED:-${GOFSDP_SEED:-1}}

# No test may ask a cloud's metadata service for credentials.
export AWS_EC2_METADATA_DISABLED=true

# The tests are short-lived, so memory is cheaper for them than garbage collection.
export GOGC=${GOGC:-300}

# Tests start Python hundreds of times, and a shim such as pyenv's takes ten times as long to start as Python itself.
if python=$(python3 -c 'import sys; print(sys.executable)' 2>/dev/null) && [ "$python" != "$(command -v python3)" ]; then
	PATH=${python%/*}:$PATH
fi

# One more package than cores runs at a time, because many tests wait for processes or timeouts.
flags=(-vet=off -p $(($(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN) + 1)) -timeout="${TEST_TIMEOUT:-45m}")
[ -z "${FULL:-}" ] || flags+=(-timeout=0)
flags+=(-toolexec "'$(cd "$(dirname "$0")" && pwd)/toolexec.sh'")

if [ -n "${TEST_RESULTS:-}" ]; then
	export GODEBUG=memprofilerate=0${GODEBUG:+,$GODEBUG} # CI reads no heap profile, and package allocs sets its own rate
	mkdir -p "$TEST_RESULTS"
	log=$(mktemp "$TEST_RESULTS/${TEST_PRIORITY:-foreground}.XXXXXX")
	"$(dirname "$0")/../.cache/tools/gotestsum" --format pkgname-and-test-fails --hide-summary skipped --jsonfile "$log" \
		-- "${flags[@]}" -count=1 "$@"
else
	log=$(mktemp)
	trap 'rm -f "$log"' EXIT
	go test "${flags[@]}" "$@" | tee "$log"
fi

if [[ " $* " == *" -run"[\ =]* ]] && grep -o 'ok .*\[no tests to run\]' "$log" >&2; then
	echo "FAIL: the -run filter matches no test in the packages above: go test $*" >&2
	exit 1
fi
