# ---- CUDA kernels

.PHONY: kernels
kernels: .venv/kernels/ready ## Compile the CUDA kernels to PTX (network once, Python; no GPU)
	.venv/kernels/bin/python tools/kernels/compile.py cuda/kernels $(KERNELS)

.PHONY: kernels-check
kernels-check: need-go .venv/kernels/ready .venv/ptxas/ready ## Check that the PTX is current, and its register use with ptxas 12 and 13
	.venv/kernels/bin/python tools/kernels/compile.py --check cuda/kernels $(KERNELS)
	GOFSDP_KERNELS="$(KERNELS)" GOFSDP_PTXAS="$$(echo $(CURDIR)/.venv/kernels/lib/python*/site-packages/nvidia/cuda_nvcc/bin/ptxas):$$(echo $(CURDIR)/.venv/ptxas/lib/python*/site-packages/nvidia/cu13/bin/ptxas)" \
		$(GO_TEST) -count=1 -run 'Ptxas' ./cuda/kernels

.PHONY: triton
triton: .venv/triton/ready ## Compile the Triton kernels that test the PTX interpreter; ARGS=--check verifies the PTX (network once, Python)
	.venv/triton/bin/python tools/triton/compile.py $(ARGS)

.PHONY: mutate
mutate: need-go ## Run mutation tests on the kernels' PTX (25 minutes on two cores)
	GOFSDP_MUTANTS=$(MUTANTS) GOFSDP_KERNELS="$(KERNELS)" \
		$(GO_TEST) -count=1 -timeout 0 -v -run 'Mutants' ./cuda/kernels
