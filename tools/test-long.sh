#!/usr/bin/env bash
# Runs the tests that `go test -short` skips or samples: tools/test-long.sh PACKAGE...
# These are the tests that call testtier.Long, Medium or Sampled, or testing.Short, directly or through a helper
# in their package's test files, and the scripts that use the [short] condition. If TESTS lists names, only those tests run.
# Otherwise, SKIP may list names to leave out.
set -euo pipefail
cd "$(dirname "$0")/.."

long_tests() { # TEST_FILE...
	awk '
		/^(func|var) / {
			name = $0
			sub(/^(func|var) (\([^)]*\) )?/, "", name)
			sub(/[^A-Za-z0-9_].*/, "", name)
		}
		!/^[ \t]*\/\// { body[name] = body[name] " " $0 }
		END {
			uses = "testtier[.](Long|Medium|Sampled)|testing[.]Short"
			do {
				found = 0
				for (name in body) {
					if (name in long || body[name] !~ "[^A-Za-z0-9_](" uses ")[^A-Za-z0-9_]") continue
					long[name] = found = 1
					if (name ~ /^(Test|Fuzz)/) print name
					if (name != "") uses = uses "|" name
				}
			} while (found)
		}' "$@"
}

long_scripts() { # DIRECTORY
	grep -rlE --include='*.txtar' '^\[!?short\]' "$1/testdata/script" 2>/dev/null | sed 's|.*/||; s|\.txtar$||' || true
}

[ -z "${TESTS:-}" ] || exec tools/gotest.sh -run "^(${TESTS// /|})\$" "$@"

list=$(go list -e -f '{{.Dir}}{{range .TestGoFiles}}:{{.}}{{end}}{{range .XTestGoFiles}}:{{.}}{{end}}' "$@")
patterns=()
packages=()
while IFS=: read -r -a fields; do
	dir=${fields[0]}
	[ "${#fields[@]}" != 1 ] || continue
	tests=$(cd "$dir" && long_tests "${fields[@]:1}" | paste -sd'|' -)
	scripts=$(long_scripts "$dir" | paste -sd'|' -)
	[ -z "$tests" ] || patterns+=("^($tests)\$")
	[ -z "$scripts" ] || patterns+=("^TestScripts\$/^($scripts)\$")
	[ -z "$tests$scripts" ] || packages+=("$dir")
done <<<"$list"

if [ "${#packages[@]}" = 0 ]; then
	echo "FAIL: no long test in $*" >&2
	exit 1
fi
IFS='|'
exec tools/gotest.sh -run "${patterns[*]}" ${SKIP:+"-skip=^(${SKIP// /|})\$"} "${packages[@]}"
