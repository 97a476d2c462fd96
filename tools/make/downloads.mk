# ---- Python environments and downloads

# What every run of the gate needs.
.PHONY: downloads
downloads: $(patsubst %,.venv/%/ready,ray model trl pixels video) \
	$(KUBE_DOWNLOADS) .cache/s3/ready $(FULL_MODELS) $(SERVING_NEEDS)

# uv is faster than pip, and links the files of all environments to one cache.
define venv
	@command -v $(PYTHON) >/dev/null || { echo "$(PYTHON) is missing; install it, or name its path with PYTHON=FILE" >&2; exit 1; }
	$(PYTHON) -m venv $(if $(UV),--without-pip) $(@D)
	$(if $(UV),$(UV) pip install --python $(@D)/bin/python,$(@D)/bin/pip install) -q $(PIP_INSTALL) -r $<
	$(AFTER_INSTALL)
	@touch $@
endef

# The tests start hundreds of short Python processes, which would spend a tenth of their time collecting garbage.
.venv/model/ready .venv/mlflow/ready .venv/ray/ready .venv/ray-latest/ready: AFTER_INSTALL = \
	cd $(@D)/lib/python*/site-packages && echo 'import gc; gc.set_threshold(100_000)' >gc_threshold.pth

.venv/%/ready: tools/%/requirements.txt
	$(venv)

.venv/%/ready: tools/golden/%/requirements.txt
	$(venv)

# Byte-compiling all of torch takes minutes; Python compiles the modules that it imports.
.venv/model/ready .venv/mlflow/ready: PIP_INSTALL := --no-compile

.venv/uv/ready: override UV :=
.venv/uv/ready: .ci/requirements.txt
	$(venv)

.venv/llamafactory/ready .venv/swift/ready: PIP_INSTALL := --no-compile
# Its requirements file gives the reason.
.venv/llamafactory/ready: override PYTHON := python3.11
.venv/verl/ready: PIP_INSTALL := --no-deps --no-compile
.venv/%/ready: tools/recipes/%/requirements.txt
	$(venv)

.venv/peers/ready: bench/peers/requirements.txt
	$(venv)

# The test nodes mount these environments read-only, so Python could not cache their bytecode.
.venv/ray/ready .venv/ray-latest/ready: PIP_INSTALL := --compile

.venv/image/ready .venv/ptxas/ready: PIP_INSTALL := --no-deps
.venv/ptxas/ready: tools/kernels/ptxas13.txt
	$(venv)

# Users build this one, and it only unpacks a program, so any Python serves.
.venv/zig/ready: PYTHON := python3
.venv/zig/ready: tools/release/requirements.txt
	$(venv)

.venv/witness/ready: cuda/witness/requirements.txt
	$(venv)
