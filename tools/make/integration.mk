# ---- Testing against other software

# cuda/witness, the third-party CUDA binding's test, builds with cuda.h from NVIDIA's wheel and a generated libcuda.a.
WITNESS := $(CURDIR)/.cache/witness
WITNESS_HEADERS = $$(echo $(CURDIR)/.venv/witness/lib/python*/site-packages/nvidia/cuda_runtime/include)
# CGO flags are part of the build cache's key, so they would recompile every cgo package. They are needed
# only to take precedence over an installed CUDA.
ifeq ($(wildcard /usr/local/cuda* /opt/cuda /usr/include/cuda.h /usr/lib*/libcuda.* /usr/lib/*/libcuda.*),)
in-witness = cd cuda/witness && CPATH="$(WITNESS_HEADERS)" LIBRARY_PATH="$(WITNESS)"
else
in-witness = cd cuda/witness && CGO_CFLAGS="-O2 -w -I$(WITNESS_HEADERS)" CGO_LDFLAGS="-L$(WITNESS)"
endif

.PHONY: witness
witness: need-go need-cc .cache/witness/libcuda.a ## Cross-check the CUDA binding against a third-party one, on the simulator (network once, Python)
	$(in-witness) go vet -tags cu,sim,$(BASE_TAGS) ./...
	$(in-witness) $(GO_TEST) -tags cu,sim,$(BASE_TAGS) ./...

.PHONY: witness-binary
witness-binary: need-go need-cc .cache/witness/libcuda.a ## Build that cross-check as bin/witness.test; its -gpu flag uses a real GPU
	@mkdir -p bin
	$(in-witness) go test -c -tags cu,sim,$(BASE_TAGS) -ldflags '-s -w' -o $(CURDIR)/bin/witness.test .

.cache/witness/libcuda.a: .venv/witness/ready cuda/witness/libcuda.sh
	sh cuda/witness/libcuda.sh "$(WITNESS_HEADERS)" $(@D)

# Only tests of the full tier train these models.
FULL_MODELS := $(if $(FULL),.cache/smollm2/ready .cache/smollm2-base/ready)

IMAGE_PROGRAM := bin/gofsdp

.PHONY: e2e-image
e2e-image: build .venv/image/ready ## Test loading the real cuBLAS and NCCL from the AWS image's layout (630 MB once, Python; root or user namespaces)
	@set -e; site=$$(echo $(CURDIR)/.venv/image/lib/python*/site-packages); \
	GOFSDP_IMAGE_WHEELS="$$site" GOFSDP_IMAGE_PROGRAM=$(CURDIR)/$(IMAGE_PROGRAM) $(GO_TEST) -count=1 -run 'Container' ./cmd/gofsdp; \
	GOFSDP_LIBNCCL="$$site/nvidia/nccl/lib/libnccl.so.2" $(GO_TEST) -count=1 -run '^TestRealNCCL' ./nccl; \
	GOFSDP_LIBCUBLAS="$$site/nvidia/cu13/lib/libcublas.so.13" $(GO_TEST) -count=1 -run '^TestReal(CuBLAS|NVIDIA)' ./cuda

.PHONY: test-zig
test-zig: build build-linux ## Test that the binary of build-linux trains, and finds the real cuBLAS and NCCL (needs as e2e-image)
	tools/release/check-zig.sh
	$(MAKE) --no-print-directory e2e-image IMAGE_PROGRAM=bin/gofsdp-linux-amd64

.PHONY: e2e-slurm
e2e-slurm: build-sim .cache/smollm2/ready ## Requeue the GPU guide's job under real Slurm (root, iproute2, slurmctld, slurmd, slurm-client, munge, Python, network once)
	FULL=1 GOFSDP_SLURM_PROGRAM=$(CURDIR)/bin/gofsdp-sim GOFSDP_SLURM_MODEL=$(CURDIR)/.cache/smollm2 $(GO_TEST) -count=1 -timeout 1h ./e2e/slurm $(ARGS)

.PHONY: e2e-ray
e2e-ray: build build-sim .cache/s3/ready .venv/ray/ready .venv/model/ready $(FULL_MODELS) $(if $(FULL),.venv/video/ready .cache/video/ready) ## Train and inject failures on a real three-node Ray cluster (root, iproute2, micromamba, Python, network once)
	GOFSDP_RAY_VENV=$(CURDIR)/.venv/ray GOFSDP_RAY_MODEL=$(CURDIR)/.cache/smollm2 GOFSDP_PYTHON=$(CURDIR)/.venv/model/bin/python \
		GOFSDP_VIDEO_BIN=$(CURDIR)/.venv/video/bin GOFSDP_VIDEO_WHEELS=$(CURDIR)/.cache/video \
		GOFSDP_WEED=$(CURDIR)/.cache/s3/bin/weed $(GO_TEST) -count=1 -timeout=40m ./e2e/ray $(ARGS)

.cache/video/ready: tools/video/requirements.txt .venv/ray/ready
	.venv/ray/bin/python -m pip download -q -r $< -d $(@D)
	@touch $@

.cache/smollm2/ready: MODEL := HuggingFaceTB/SmolLM2-135M-Instruct
.cache/smollm2-base/ready: MODEL := HuggingFaceTB/SmolLM2-135M
.cache/smollm2-360m/ready: MODEL := HuggingFaceTB/SmolLM2-360M-Instruct
.cache/smollm2/ready .cache/smollm2-base/ready .cache/smollm2-360m/ready:
	curl -fsSL --retry 3 --fail-early --create-dirs -o '$(@D)/#1' \
		'https://huggingface.co/$(MODEL)/resolve/main/{config.json,generation_config.json,model.safetensors,tokenizer.json,tokenizer_config.json}'
	@touch $@

.PHONY: test-video
test-video: need-go need-cc .venv/video/ready ## Test video files with real PyAV (network once, Python)
	GOFSDP_VIDEO_BIN=$(CURDIR)/.venv/video/bin $(GO_TEST) -count=1 -run PyAV \
		$$(grep -rl --include='*_test.go' '^func Test.*PyAV' ./*/ | xargs -n1 dirname | sort -u) $(ARGS)

# python3 is a link, because the one beside python3.15 may be another version, or pyenv's shim, which follows .python-version.
test-on-newest-python = PATH="$(CURDIR)/.cache/newest-python:$$PATH" $(GO_TEST) -count=1 $(if $(FULL),,-short)

.PHONY: test-python
test-python: need-go need-cc ## Test the embedded Python on Python 3.15; FULL=1 adds the long tests (python3.15)
	@mkdir -p .cache/newest-python
	python=$$(python3.15 -c 'import sys; print(sys.executable)') && ln -sf "$$python" .cache/newest-python/python3
	$(test-on-newest-python) ./internal/rl/reward ./internal/rl/endpoint ./internal/rl/pydeps ./internal/data/videofile
	$(test-on-newest-python) -run '^Test(Notebook|ScriptRewardsWithNewSyntax|ProxyForwards)' ./internal/initconfig/recipe ./deploy

.PHONY: test-s3
test-s3: need-go need-cc .cache/s3/ready ## Test s3:// storage against SeaweedFS on loopback (micromamba, network once)
	GOFSDP_WEED=$(CURDIR)/.cache/s3/bin/weed $(GO_TEST) -count=1 -p 4 -run '^TestS3' \
		$$(grep -rl --include='*_test.go' '^func TestS3' ./*/ | xargs -n1 dirname | sort -u) $(ARGS)

# This is conda-forge's newest SeaweedFS.
.cache/s3/ready:
	@command -v micromamba >/dev/null || { echo "micromamba is missing; it installs SeaweedFS from conda-forge" >&2; exit 1; }
	rm -rf $(@D)
	micromamba create -q -y -p $(CURDIR)/$(@D) -c conda-forge --override-channels seaweedfs=4.18
	@touch $@

CURRENT_OLLAMA := 0.40.26
SERVING_NEEDS := $(patsubst %,.venv/%/ready,model trl serving) $(CONVERTER)/llama.cpp \
	$(patsubst %,.cache/%/ready,smollm2 ollama $(if $(FULL),llama-server ollama-$(CURRENT_OLLAMA)))

.PHONY: e2e-serving
e2e-serving: build $(SERVING_NEEDS) ## Serve a run with real Ollama; FULL=1 adds llama-server and a current Ollama (root, iproute2, wget, micromamba, Python, network once)
	GOFSDP_SERVING_PATH=$(CURDIR)/bin:$(CURDIR)/.venv/model/bin:$(CURDIR)/.cache/ollama/bin:$(CURDIR)/.cache/llama-server/bin \
		GOFSDP_CURRENT_OLLAMA=$(CURDIR)/.cache/ollama-$(CURRENT_OLLAMA)/bin \
		GOFSDP_LLAMA_CPP=$(CURDIR)/$(CONVERTER)/llama.cpp PYTHONPATH=$(TRL) \
		GOFSDP_CHAT_TEMPLATES=$(TRL)/trl/chat_templates \
		GOFSDP_MODELS=$(CURDIR)/.cache GOFSDP_OPENAI_PYTHON=$(CURDIR)/.venv/serving/bin/python $(GO_TEST) -count=1 -timeout 1h ./e2e/serving $(ARGS)

# conda-forge has no current Ollama.
.cache/ollama-$(CURRENT_OLLAMA)/ready: | need-go need-cc
	GOBIN=$(CURDIR)/$(@D)/bin go install -ldflags '-s -X github.com/ollama/ollama/version.Version=$(CURRENT_OLLAMA)' github.com/ollama/ollama@v$(CURRENT_OLLAMA)
	install -D tools/serving/llama-server $(@D)/lib/ollama/llama-server
	@touch $@

# These are conda-forge's newest builds. Ollama crashes if llama.cpp is in the same prefix.
.cache/ollama/ready: PACKAGE := ollama=0.24.0=cpu*
.cache/llama-server/ready: PACKAGE := llama.cpp=9222=cpu*
.cache/ollama/ready .cache/llama-server/ready:
	@command -v micromamba >/dev/null || { echo "micromamba is missing; it installs $(notdir $(@D)) from conda-forge" >&2; exit 1; }
	rm -rf $(@D)
	micromamba create -q -y -p $(CURDIR)/$(@D) -c conda-forge --override-channels '$(PACKAGE)'
	@touch $@

.PHONY: test-mlflow
test-mlflow: need-go need-cc .venv/mlflow/ready ## Test run.mlflow against a real MLflow server on loopback (network once, Python)
	GOFSDP_MLFLOW_VENV=$(CURDIR)/.venv/mlflow $(GO_TEST) -count=1 -run '^TestMLflowServer' ./runner

CHROMIUM ?= $(firstword $(foreach c,chromium chromium-browser google-chrome,$(shell command -v $(c))))

.PHONY: test-browser
test-browser: need-go need-cc ## Test report.html in a headless browser (Chromium on PATH, or CHROMIUM=FILE)
	@[ -n "$(CHROMIUM)" ] || { echo "Chromium is missing; install it, e.g. apt-get install chromium" >&2; exit 1; }
	GOFSDP_CHROMIUM="$(CHROMIUM)" $(GO_TEST) -count=1 -run 'InChromium' ./internal/report

.PHONY: test-tokenizer
test-tokenizer: need-go .venv/model/ready ## Compare the tokenizer with Qwen's real vocabulary (network, Python, npm, 6 GB)
	tools/golden/tokenizer/qwen.sh .cache/qwen .venv/model/bin/python

# Under tools/forkserver.py, scripts need not import PyTorch again.
REFERENCE_PYTHON = $(or $(FORKED_PYTHON),$(CURDIR)/.venv/model/bin/python)

.PHONY: test-huggingface
test-huggingface: need-go need-cc .venv/model/ready .venv/pixels/ready ## Test model import and export against transformers (network, Python, 6 GB)
	GOFSDP_PIXELS=$(PIXELS) GOFSDP_PYTHON=$(REFERENCE_PYTHON) \
		$(GO_TEST) -count=1 -run 'Transformers|HuggingFaceHub' ./internal/checkpoint/hf ./cmd/gofsdp ./model ./internal/train ./internal/fetch

.venv/pixels/ready .venv/digits/ready: PIP_INSTALL := --no-deps
.venv/trl/ready: PIP_INSTALL := --no-deps --no-compile
.venv/unsloth/ready: PIP_INSTALL := --no-compile

.PHONY: test-chat
test-chat: need-go .venv/model/ready .venv/trl/ready ## Compare templates with Jinja2, and real models' with transformers (network, Python, 6 GB)
	GOFSDP_PYTHON=$(REFERENCE_PYTHON) GOFSDP_CHAT_TEMPLATES=$(TRL)/trl/chat_templates \
		$(GO_TEST) -count=1 -run 'Transformers|Jinja2|ModelTemplates' ./internal/data ./internal/data/chat ./internal/data/jinja ./internal/export/serving ./internal/eval/task

.PHONY: test-peft
test-peft: need-go need-cc .venv/model/ready .venv/trl/ready .venv/pixels/ready $(FULL_MODELS) ## Compare LoRA and NF4 with PEFT and bitsandbytes (network, Python, 6 GB)
	GOFSDP_PYTHON=$(REFERENCE_PYTHON) GOFSDP_PEFT=$(TRL) GOFSDP_PIXELS=$(PIXELS) GOFSDP_MODELS=$(CURDIR)/.cache $(GO_TEST) -count=1 -run PEFT ./internal/train ./cmd/gofsdp

.PHONY: test-trl
test-trl: need-go need-cc .venv/model/ready .venv/trl/ready $(FULL_MODELS) ## Compare DPO, GRPO and episodes with TRL (network, Python, 6 GB)
	GOFSDP_PYTHON=$(REFERENCE_PYTHON) GOFSDP_TRL=$(TRL) GOFSDP_MODELS=$(CURDIR)/.cache $(GO_TEST) -count=1 -run 'MatchesTRL|StopsAfterDPO' ./internal/train ./internal/rl/reward ./internal/rl/toolchat $(ARGS)

# Each episode of verifiers starts a Python that imports openai, and may not write its bytecode.
.venv/verifiers/ready: PIP_INSTALL := --compile

.PHONY: test-agents
test-agents: need-go need-cc .venv/agents/ready .venv/verifiers/ready ## Train agents of seven frameworks (network once, Python)
	FULL=1 GOFSDP_AGENTS_BIN=$(CURDIR)/.venv/agents/bin GOFSDP_VERIFIERS_BIN=$(CURDIR)/.venv/verifiers/bin \
		$(GO_TEST) -count=1 -run AgentFrameworks ./internal/train $(ARGS)

# Their pins have no wheels for newer Pythons.
.venv/trl-0.12/ready .venv/trl-0.22/ready: override PYTHON := python3.11
.venv/trl-0.12/ready: PIP_INSTALL := --no-deps --no-compile
.venv/trl-0.22/ready: PIP_INSTALL := --no-compile

.PHONY: test-scripts
test-scripts: need-go need-cc $(patsubst %,.venv/%/ready,model trl pixels $(if $(FULL),trl-0.22 trl-0.12 unsloth)) ## Compare init's imports of Python scripts with their trainers (network once, Python, 6 GB)
	GOFSDP_TRAINERS=$(CURDIR)/.venv $(GO_TEST) -count=1 -run '^TestScript' ./internal/initconfig/recipe $(ARGS)

GOFSDP_GITHUB ?= https://raw.githubusercontent.com/{owner}/{name}

.PHONY: test-recipes
test-recipes: need-go need-cc $(patsubst %,.venv/%/ready,llamafactory swift verl mlx model trl pixels) ## Compare init's imports with the real trainers (network once, Python, 6 GB)
	FULL=1 GOFSDP_TRAINERS=$(CURDIR)/.venv GOFSDP_GITHUB='$(GOFSDP_GITHUB)' \
		$(GO_TEST) -count=1 -run 'RealTrainers|PublicRecipes' ./internal/initconfig/recipe $(ARGS)

.PHONY: test-unpinned
test-unpinned: need-go need-cc ## Test HEAD on the newest TRL, transformers, PEFT, datasets, huggingface_hub and Ray (needs as e2e-kube; network each time)
	tools/unpinned/test.sh test-scripts test-trl test-peft test-huggingface test-chat e2e-ray e2e-kube
