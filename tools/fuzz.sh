#!/usr/bin/env bash
# Fuzzes each target of the module for a duration or a number of inputs: tools/fuzz.sh [10s|2000x]
# Go saves a failing input in the package's testdata/fuzz; commit it with the fix.
# The build tag sim includes the simulator's targets.
set -euo pipefail
cd "$(dirname "$0")/.."

found=0
failed=0
while IFS=: read -r file line; do
	target=$(sed -E 's/^func (Fuzz[A-Za-z0-9_]*).*/\1/' <<<"$line")
	echo "== $(dirname "$file") $target"
	go test -vet=off -tags sim,arrow_json_stdlib -run '^$' -fuzz "^$target\$" -fuzzminimizetime 5x -fuzztime "${1:-10s}" "$(dirname "$file")" || failed=1
	found=$((found + 1))
done < <(grep -rHE --include='*_test.go' --exclude-dir='.[a-z]*' '^func Fuzz[A-Za-z0-9_]*\(' . | sort)

if [ "$found" = 0 ]; then
	echo "no fuzz target found" >&2
	exit 1
fi
exit "$failed"
