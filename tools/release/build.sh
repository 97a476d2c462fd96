#!/usr/bin/env bash
# Builds this platform's release archive and its checksum: build.sh OUTPUT_DIRECTORY
# The same commit, Go version and C compiler give the same bytes.
set -euo pipefail
mkdir -p "$1"
out=$(realpath "$1")
cd "$(dirname "$0")/../.."
export LC_ALL=C CGO_ENABLED=1 GOAMD64=v1 GOFLAGS='-trimpath -gcflags=all=-dwarf=false -tags=arrow_json_stdlib' CGO_CFLAGS='-O2 -Wno-deprecated-declarations'
name=gofsdp-$(go env GOOS)-$(go env GOARCH)
tar=$(command -v gtar || echo tar)
max_glibc=2.34 # Amazon Linux 2023, the base of the AWS image

fail() {
	echo "release: $*" >&2
	exit 1
}

[[ $("$tar" --version) == *"GNU tar"* ]] || fail "GNU tar is missing; on macOS: brew install gnu-tar"
[ "$name" = "gofsdp-$(go env GOHOSTOS)-$(go env GOHOSTARCH)" ] ||
	fail "an archive is built on its own platform, so unset GOOS and GOARCH; make build-linux cross-compiles the cluster's binary"
if tag=$(git describe --tags --exact-match --match 'v[0-9]*.*.*' 2>/dev/null); then
	grep -qF "source = \"$tag\"" internal/base/version/version.go ||
		fail "the commit is tagged $tag, but internal/base/version/version.go has another version; see docs/dev/releasing.md"
fi
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
root=$stage/$name

go build -ldflags='-s -w -buildid=' -o "$root/gofsdp" ./cmd/gofsdp
if [ "$name" = gofsdp-linux-amd64 ]; then
	glibc=$(readelf --version-info "$root/gofsdp" | grep -o 'GLIBC_[0-9][0-9.]*' | cut -d_ -f2 | sort -V | tail -n 1)
	printf '%s\n' "$glibc" "$max_glibc" | sort -CV ||
		fail "the binary needs glibc $glibc, but the AWS image has $max_glibc; build the archive on Debian 12, or only the binary with make build-linux"
else
	make build-linux
	cp bin/gofsdp-linux-amd64 "$root"
fi

cp LICENSE "$root"
tools/release/manual.sh "$root" "$(git rev-parse HEAD 2>/dev/null || echo main)"
{
	echo "go $(go env GOROOT)"
	for os in $(printf '%s\n' linux "$(go env GOOS)" | uniq); do
		GOOS=$os go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Dir}}{{end}}{{end}}' ./cmd/gofsdp
	done
} | sort -u | while read -r module dir; do
	for file in "$dir"/{LICEN[CS]E,COPYING,NOTICE}*; do
		[ ! -f "$file" ] || printf '==== %s: %s\n\n%s\n\n' "$module" "${file##*/}" "$(cat "$file")"
	done
done >"$root/THIRD_PARTY_LICENSES"

epoch=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || echo 946684800)}
"$tar" -C "$stage" --format=ustar --sort=name --mtime="@$epoch" --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX -c "$name" |
	gzip -n >"$out/$name.tar.gz"
cd "$out"
$(command -v sha256sum || echo shasum -a 256) "$name.tar.gz" >SHA256SUMS
echo "wrote $1/$name.tar.gz ($(du -h "$name.tar.gz" | cut -f1)${glibc:+, needs glibc $glibc}) and $1/SHA256SUMS"
