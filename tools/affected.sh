#!/usr/bin/env bash
# Prints the packages whose code or tests depend on a changed file: tools/affected.sh <PATHS
# Paths are relative to the module's root, which must be the current directory. A file belongs to the nearest
# package above it. Markdown outside testdata belongs to none, and go.mod and go.sum to all.
set -euo pipefail

module=$(go list -m)
imports=$(go list -e -test -tags sim -f '{{.ImportPath}} {{join .Deps " "}}' ./... | sed 's/ \[[^]]*\]//g')
awk -v module="$module" '
	NR == FNR {
		sub(/[._]test$/, "", $1)
		uses[$1] = uses[$1] " " $0 " "
		next
	}
	/\.md$/ && !/\/testdata\// { next }
	/^go\.(mod|sum)$/ { for (p in uses) affected[p] }
	{
		owner = module "/" $0
		while (!(owner in uses) && sub(/\/[^\/]*$/, "", owner)) {}
		if (!(owner in uses)) next
		if (/_test\.go$/) affected[owner]
		else changed[owner]
	}
	END {
		for (c in changed) for (p in uses) if (index(uses[p], " " c " ")) affected[p]
		for (p in affected) print "." substr(p, length(module) + 1)
	}' <(echo "$imports") - | sort
