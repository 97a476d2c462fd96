#!/usr/bin/env bash
# Runs make targets on the newest Hugging Face libraries and Ray: test.sh TARGET...
# It works in a new clone of HEAD, so that the pinned environments stay as they are.
set -euo pipefail
cd "$(dirname "$0")/../.."
clone=.cache/unpinned
rm -rf "$clone"
git -c advice.detachedHead=false clone -q . "$clone"
cd "$clone"

cp tools/unpinned/requirements.txt tools/golden/model/requirements.txt
printf '%s\n' 'ray[default]' pip >tools/ray/requirements.txt
make tools .venv/model/ready .venv/ray/ready
ln -s model .venv/trl # these add packages to model, which has them all here
ln -s model .venv/pixels
for name in model ray; do
	(cd .venv/$name/lib/*/site-packages && ls -d ./*.dist-info) | sed -E "s|^./(.*)-(.*)\.dist-info|$name: \1 \2|"
done

.venv/model/bin/python tools/forkserver.py make -k FULL= "$@"
