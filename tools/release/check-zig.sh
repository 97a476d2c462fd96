#!/usr/bin/env bash
# Checks that bin/gofsdp-linux-amd64 needs no glibc after 2.34, and that it trains to the same
# weights as bin/gofsdp, whose kernels the tests cover.
set -euo pipefail
bin=$(cd "$(dirname "$0")/../../bin" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

glibc=$(readelf --version-info "$bin/gofsdp-linux-amd64" | grep -o 'GLIBC_[0-9][0-9.]*' | sort -V | tail -n 1)
if ! printf '%s\n' "$glibc" GLIBC_2.34 | sort -CV; then
	echo "the binary needs $glibc, but the AWS image has 2.34" >&2
	exit 1
fi

for precision in f32 bf16; do
	for program in gofsdp gofsdp-linux-amd64; do
		"$bin/$program" train quickstart --set run.name="$program-$precision" --set train.precision="$precision" \
			--set train.steps=3 --set train.warmup=1 --set train.baseline=none --set train.export=f32 \
			--set data.max_bytes=1000000 --set train.batch=4 --set train.eval_packs=2
	done
	cmp runs/gofsdp{,-linux-amd64}-"$precision"/model/model.safetensors
done
echo "gofsdp-linux-amd64 needs $glibc, and trains to the same weights as gofsdp in f32 and bf16"
