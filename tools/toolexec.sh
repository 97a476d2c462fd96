#!/usr/bin/env bash
# The -toolexec wrapper of tools/gotest.sh. If LINK_CACHE names a directory, it keeps linked programs there. `go test`
# links again on every run, which takes seconds for a large package, and several CI steps test the same packages.
set -euo pipefail

# As in `make build`, the compiler and the linker collect garbage only near a soft limit.
export GOGC=off GOMEMLIMIT=1GiB
export GLIBC_TUNABLES=glibc.malloc.hugetlb=1 # huge pages save the C linker page faults

# One thread takes the least CPU time. The linker is mostly serial, and CI keeps all cores busy.
[[ $1 != */compile || -z ${LINK_CACHE:-} ]] || GOMAXPROCS=1 exec "${@/#-c=*/-c=1}"
[[ $1 == */link ]] || exec "$@"
export GOMAXPROCS=1

output= id= previous=
for argument in "$@"; do
	[ "$previous" != -o ] || output=$argument
	[[ $argument != -buildid=* ]] || id=${argument#*=} # a hash of all packages, flags and tools
	previous=$argument
done
[ -n "$output" ] && [ -n "$id" ] || exec "$@"

# gold is faster than GNU ld. The tests of cmd/gofsdp and cuda/witness depend on how symbols are resolved, so they keep the default.
if [[ $output != */gofsdp.test && $output != */witness.test && $* != *-extldflags* ]] &&
	[[ $OSTYPE/$HOSTTYPE/${GOARCH:-amd64} == linux*/x86_64/amd64 ]] && hash ld.gold 2>/dev/null; then
	set -- "$1" -extldflags=-fuse-ld=gold "${@:2}"
fi
[ -n "${LINK_CACHE:-}" ] || exec "$@"

kept=$LINK_CACHE/${output##*/}.${id//\//.}
[ ! -e "$kept" ] || exec cp "$kept" "$output"
"$@"
# The rename is atomic, because lanes run side by side. A full disk only loses the copy.
mkdir -p "$LINK_CACHE" && cp "$output" "$kept.$$" && mv "$kept.$$" "$kept" || rm -f "$kept.$$"
