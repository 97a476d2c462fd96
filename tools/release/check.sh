#!/usr/bin/env bash
# Checks the release of the committed HEAD: two clones give the same archive, and both the
# unpacked binary and one from go install train without Go and without the sources.
# These two and a build from a source archive must report the same version, and the commit.
# With FULL=1, the second clone has an empty build cache, so that compilation must be reproducible too.
set -euo pipefail
cd "$(dirname "$0")/../.."
export GOFLAGS="${GOFLAGS:-} -buildvcs=true" # go env may turn it off
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

git -c advice.detachedHead=false clone -q . "$work/first"
cd "$work"
first/tools/release/build.sh dist
(
	umask 077
	[ -z "${FULL:-}" ] || export GOCACHE=$work/cache
	git -c advice.detachedHead=false clone -q first second
	second/tools/release/build.sh again
)
cmp dist/SHA256SUMS again/SHA256SUMS
(cd dist && sha256sum -c SHA256SUMS)
tar -xzf dist/gofsdp-linux-amd64.tar.gz
GOBIN=$work/installed go -C first install ./cmd/gofsdp
git -C first archive --prefix=source/ HEAD | tar -x
go -C source build -o ../archived/ ./cmd/gofsdp
want="gofsdp $(sed -n 's/^const source = "\(.*\)"$/\1/p' first/internal/base/version/version.go)
commit $(git -C first rev-parse HEAD)"
rm -rf first second source

for dir in gofsdp-linux-amd64 installed archived; do
	got=$("$dir/gofsdp" version)
	if [[ $got != "$want"* ]]; then
		printf '%s\n' "$dir/gofsdp reports" "$got" "instead of" "$want" >&2
		exit 1
	fi
done
echo "$want"

sections=$(readelf --sections gofsdp-linux-amd64/gofsdp)
if grep -E '\.(symtab|debug_)' <<<"$sections"; then
	echo "the release binary is not stripped" >&2
	exit 1
fi

train() { # DIRECTORY: trains three steps with only that directory on PATH, and an empty home
	local home
	home=$(mktemp -d -p "$work")
	env -i -C "$home" HOME="$home" PATH="$work/$1" gofsdp train quickstart \
		--set train.steps=3 --set train.warmup=1 --set train.baseline=none
	test -s "$home/runs/quickstart-0001/model/model.safetensors"
}
train gofsdp-linux-amd64
train installed
