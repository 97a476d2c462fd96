#!/usr/bin/env bash
# Installs conda-forge's GCC 16 with micromamba, as DIRECTORY/bin/gcc: install-gcc.sh DIRECTORY
# It uses the system's C library and headers, so Debian 12 still builds a binary that needs only glibc 2.34.
set -euo pipefail
mkdir -p "$1/bin"
root=$(realpath "$1")
micromamba create -q -y -p "$root/gcc" -c conda-forge --override-channels gcc_impl_linux-64=16

# The package would write its own directory into each program's search path for libraries.
sed -i 's/%{!static:-rpath [^}]*}//' "$root"/gcc/lib/gcc/*/*/specs

multiarch=x86_64-linux-gnu
printf '#!/bin/sh\nexec "%s" --sysroot=/ -B/usr/lib/%s -idirafter /usr/include/%s "$@"\n' \
	"$root/gcc/bin/x86_64-conda-linux-gnu-gcc" "$multiarch" "$multiarch" >"$root/bin/gcc"
chmod +x "$root/bin/gcc"
