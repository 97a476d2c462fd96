# ---- On a machine with GPUs

BUNDLE := bin/gpu-check
OUT ?= runs/gpu-check

.PHONY: gpu-check
gpu-check: gpu-check-bundle ## Check this machine's GPUs within ten minutes and write a report and a profile to OUT
	@# GOFSDP_PYTHON and VIRTUAL_ENV default to the environment that make bench-peers installed, if it exists.
	$(if $(wildcard .venv/peers/ready),GOFSDP_PYTHON="$${GOFSDP_PYTHON:-$(CURDIR)/.venv/peers/bin/python}" VIRTUAL_ENV="$${VIRTUAL_ENV:-$(CURDIR)/.venv/peers}") $(BUNDLE)/run "$(OUT)" $(ARGS)

.PHONY: gpu-check-bundle
gpu-check-bundle: need-go need-cc ## Build bin/gpu-check, for GPU machines without Go, a compiler or a network
	@rm -rf $(BUNDLE) && mkdir -p $(BUNDLE)/bench/peers
	go build -buildvcs=auto -ldflags='-s -w' -o $(BUNDLE)/ ./cmd/gofsdp
	cp bench/peers/fsdp2.py bench/peers/ranks.py bench/peers/tuned.py $(BUNDLE)/bench/peers/
	cp tools/gpucheck/run $(BUNDLE)/run
	@if $(MAKE) --no-print-directory witness-binary; then cp bin/witness.test $(BUNDLE)/ && gzip -n $(BUNDLE)/witness.test; \
		else echo "the witness cannot be built here, so its part will not be run" >&2; fi
	@du -sm $(BUNDLE) | awk '{ print $$1 " MB in " $$2; if ($$1 > 90) { print "the bundle exceeds 90 MB" > "/dev/stderr"; exit 1 } }'

.PHONY: gpu-check-nogpu
gpu-check-nogpu: gpu-check-bundle ## Test that the bundle reports a missing GPU
	@CUDA_VISIBLE_DEVICES=-1 $(BUNDLE)/run .cache/gpu-check; code=$$?; \
		if [ $$code != 3 ]; then echo "exit code $$code, want 3" >&2; exit 1; fi
