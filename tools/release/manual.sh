#!/usr/bin/env bash
# Copies the manual and the files that its examples use into a release: manual.sh DIRECTORY COMMIT
# A link to a file that is not shipped becomes the URL of that file at the commit.
set -euo pipefail
out=$(realpath "$1")
url=https://github.com/gofsdp/gofsdp/blob/$2
cd -P "$(dirname "$0")/../.."

tar -cf - --exclude=__pycache__ ./*.md docs examples deploy/examples bench/measurements.md bench/finetune/banking77.py | tar -xf - -C "$out"

(cd "$out" && find . -name '*.md') | while read -r page; do
	edits=
	while read -r link; do
		target=${page%/*}/$link
		if [ -e "$target" ] && [ ! -e "$out/$target" ]; then
			target=$(realpath "$target")
			edits+="s|](${link//./\\.}\([)#]\)|]($url${target#"$PWD"}\1|g;"
		fi
	done < <(grep -o ']([^)# ]*' "$page" | cut -c3- | sort -u)
	sed "$edits" "$page" >"$out/$page"
done
