#!/usr/bin/env bash
# Prints the files that differ from a commit, also uncommitted and new ones: tools/changed.sh COMMIT [PATHSPEC...]
set -euo pipefail
git -c core.quotePath=false diff --name-only --no-renames "$1" -- "${@:2}"
git -c core.quotePath=false ls-files --others --exclude-standard -- "${@:2}"
