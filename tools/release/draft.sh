#!/usr/bin/env bash
# Creates a draft GitHub release for the tag at HEAD, with the archives in dist/, their checksums
# and the tag's entry in the changelog.
set -euo pipefail
cd "$(dirname "$0")/../.."
tag=$(git describe --tags --exact-match --match 'v*')
notes=$(awk -v tag="$tag" '/^## / { found = $2 == tag; next } found' CHANGELOG.md)
if [ -z "$notes" ]; then
	echo "CHANGELOG.md has no entry for $tag; see docs/dev/releasing.md" >&2
	exit 1
fi
cd dist
shasum -a 256 gofsdp-*.tar.gz >SHA256SUMS
gh release create "$tag" --draft --verify-tag --title "$tag" --notes-file - gofsdp-*.tar.gz SHA256SUMS <<<"$notes"
