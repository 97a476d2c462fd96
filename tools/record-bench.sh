#!/usr/bin/env bash
# Runs a benchmark and saves its output, with the command, commit and hardware, as
# bench/results/logs/NAME.txt: tools/record-bench.sh NAME COMMAND...
set -euo pipefail
cd "$(dirname "$0")/.."
name=$1
shift
log=$(mktemp)
trap 'rm -f "$log"' EXIT
{
	echo "command:  $*"
	echo "commit:   $(git describe --always --abbrev=12 --dirty)"
	echo "date:     $(date -u +%F)"
	echo "hardware: $(lscpu | sed -nE 's/^(Model name|CPU family|Model): +(.*)/\L\1\E \2/p' | paste -sd, - | sed 's/,/, /g'); $(nproc) CPUs; $(free -g | awk '/^Mem/ { print $2 }') GiB"
	echo
	"$@" 2>&1 | sed -u "s|$PWD/||g"
} | tee "$log"
install -D -m 644 "$log" "bench/results/logs/$name.txt"
