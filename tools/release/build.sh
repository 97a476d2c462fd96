#!/usr/bin/env bash
# Builds the linux/amd64 release archive and its checksums: build.sh OUTPUT_DIRECTORY
# The same commit, Go version and C compiler give the same bytes.
set -euo pipefail
mkdir -p "$1"
out=$(realpath "$1")
cd "$(dirname "$0")/../.."
export LC_ALL=C CGO_ENABLED=1 GOAMD64=v1 GOFLAGS=-trimpath CGO_CFLAGS='-g -O2 -Wno-deprecated-declarations'
name=gofsdp-linux-amd64
max_glibc=2.34 # Amazon Linux 2023, the base of the AWS image

fail() {
	echo "release: $*" >&2
	exit 1
}

[ "$(go env GOOS)/$(go env GOARCH)" = linux/amd64 ] || fail "the binary uses cgo, so build it on linux/amd64"
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
root=$stage/$name

go build -ldflags='-s -w -buildid=' -o "$root/gofsdp" ./cmd/gofsdp
glibc=$(readelf --version-info "$root/gofsdp" | grep -o 'GLIBC_[0-9][0-9.]*' | cut -d_ -f2 | sort -V | tail -n 1)
printf '%s\n' "$glibc" "$max_glibc" | sort -CV ||
	fail "the binary needs glibc $glibc, but the AWS image has $max_glibc; build on an older system, such as Debian 12"

cp -r --parents LICENSE ./*.md docs deploy/examples "$root"
{
	echo "go $(go env GOROOT)"
	go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Dir}}{{end}}{{end}}' ./cmd/gofsdp
} | sort -u | while read -r module dir; do
	for file in "$dir"/{LICEN[CS]E,COPYING,NOTICE}*; do
		[ ! -f "$file" ] || printf '==== %s: %s\n\n%s\n\n' "$module" "${file##*/}" "$(cat "$file")"
	done
done >"$root/THIRD_PARTY_LICENSES"

epoch=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || echo 946684800)}
tar -C "$stage" --format=ustar --sort=name --mtime="@$epoch" --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX -c "$name" |
	gzip -n >"$out/$name.tar.gz"
cd "$out"
sha256sum "$name.tar.gz" >SHA256SUMS
echo "wrote $1/$name.tar.gz ($(du -h "$name.tar.gz" | cut -f1), needs glibc $glibc) and $1/SHA256SUMS"
