#!/usr/bin/env bash
# Runs the C compiler $REAL_CC, but compiles a package's .c files as empty ones.
# deadcode and vet need only cgo's Go output, and the C files would take minutes in every new checkout.
# The compiler is not an argument because Go omits those when it asks for the version, which keys its cache.
case ${!#} in
*/*) ;; # cgo's own probes are in a temporary directory
*.c) set -- "${@:1:$#-1}" -x c /dev/null ;;
esac
# shellcheck disable=SC2086 # REAL_CC may contain arguments
exec $REAL_CC "$@"
