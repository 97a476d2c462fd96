#!/usr/bin/env bash
# Runs a C compiler, but compiles the CPU kernels as empty files: skip-kernels.sh CC ARGUMENT...
# deadcode needs only cgo's Go output, and the kernels would take minutes in every new checkout.
case ${!#} in
ops_*.c | gemm_*.c | attention_*.c) exec "${@:1:$#-1}" -x c /dev/null ;;
*) exec "$@" ;;
esac
