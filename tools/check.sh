#!/usr/bin/env bash
# Lints and tests what the changes since the merge base with a commit affect: tools/check.sh COMMIT
set -euo pipefail
cd "$(dirname "$0")/.."

base=$(git merge-base "$1" HEAD 2>/dev/null) || {
	echo "HEAD has no merge base with $1; name your branch's base, as in make check BASE=main" >&2
	exit 2
}
changed=$(tools/changed.sh "$base")
packages=$({
	echo "$changed"
	echo internal/rules/doc.go # its tests read all sources and pages
	! grep -qE '^(docs/reference/(commands|configuration)\.md$|examples/|bench/scenarios/)' <<<"$changed" || echo cmd/gofsdp/main.go
} | tools/affected.sh | paste -sd' ' -)

targets=(lint-format)
! grep -qE '\.(py|toml|ini)$' <<<"$changed" || targets+=(lint-python)
! grep -q '^\.github/' <<<"$changed" || targets+=(lint-workflows)
echo "checking the packages that the changes since $(git rev-parse --short "$base") affect: $packages"
exec make --no-print-directory --silent "${targets[@]}" lint-packages test PACKAGES="$packages"
