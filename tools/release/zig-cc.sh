#!/bin/sh
# The C compiler of make build-linux: $ZIG for linux/amd64 with glibc 2.34, as in the AWS image.

# Zig rejects this flag of go-nvml. It is not needed, because cuda/nvml defines all NVML functions.
for arg; do
	shift
	[ "$arg" = -Wl,--unresolved-symbols=ignore-in-object-files ] || set -- "$@" "$arg"
done

# Code is baseline x86-64, apart from the functions that name another target.
# Clang would warn of each loop in the portable kernels that it cannot unroll.
exec "$ZIG" cc -target x86_64-linux-gnu.2.34 -mcpu=x86_64 -Wno-pass-failed "$@"
