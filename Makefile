# Run `make` to list the everyday targets, and `make help-all` for all.
# Needs GNU make, the Go version in go.mod and GCC 16; a target's help lists anything else.

.DEFAULT_GOAL := help
SHELL := bash
ON_LINUX := $(filter Linux,$(shell uname -s))

# Never download another Go toolchain during a build.
export GOTOOLCHAIN := local

# This tag keeps a second JSON library out of Arrow. A -tags flag replaces that of GOFLAGS, so it must repeat the tag.
BASE_TAGS := arrow_json_stdlib

# With -trimpath, all targets, clones and the release share one set of compiled packages. Stripped binaries link
# faster, and leave 20 MiB more of Ray's upload limit. They have no DWARF, so the compiler need not generate it.
# The user's flags win: GOFLAGS='-ldflags= -gcflags=all=' keeps the symbols and DWARF.
DEFAULT_GOFLAGS := -trimpath -ldflags=-s -gcflags=all=-dwarf=false -tags=$(BASE_TAGS)
GOFLAGS := $(DEFAULT_GOFLAGS) $(filter-out $(DEFAULT_GOFLAGS),$(shell go env GOFLAGS 2>/dev/null))
export GOFLAGS

# The compiler and the linters otherwise spend much of their time collecting garbage. Runs and benchmarks keep Go's default.
# A build collects only near a soft limit for each process. The linters' heaps would exceed it.
BUILDS := build build-linux build-sim .cache/tools/built .cache/actionlint/actionlint .cache/kube/kuberay-%/ready
$(BUILDS): export GOGC ?= off
$(BUILDS): export GOMEMLIMIT ?= 1GiB
cross cross-build lint-packages lint-vet lint-deadcode: export GOGC ?= 300

# Enable cgo explicitly: without a C compiler, Go would silently build the slow reference kernels.
CGO_ENABLED ?= 1
export CGO_ENABLED
ifeq ($(origin CC),default)
CC := $(firstword $(foreach c,gcc clang cc,$(if $(shell command -v $(c)),$(c))))
endif
export CC

# Silence the deprecation warnings from go-nvml, and Clang's warnings of loops that it cannot unroll.
# There is no -g, which makes the kernels take half as long again to compile; add it to debug C.
export CGO_CFLAGS ?= -O2 -Wno-deprecated-declarations$(if $(if $(ON_LINUX),$(findstring clang,$(CC)),macOS), -Wno-pass-failed)

ARGS ?=
BASE ?= $(shell git rev-parse -q --verify origin/main || echo main)
DEVICE ?=
SCENARIO ?= $(filter-out short,$(basename $(notdir $(sort $(wildcard bench/scenarios/*.yaml)))))
GO_TEST ?= "$(CURDIR)/tools/gotest.sh"
FUZZTIME ?= 10s
KERNELS ?=
MUTANTS ?= all
PACKAGES ?= ./...
PYTHON ?= python$(shell cat .python-version)
TESTS :=
SKIP :=
UV ?=
ZIG ?=
TOOLS := .cache/tools

# The commits of all releases, oldest first.
RELEASED := c0d9031 b290857 dfff93f 1fba8dbe d90ce504 7110a703 36b26805 e7633a32 1f61d1be f7386ab8 400221fc 9d950e76 2184d6f2

# The project's build tags: those in build constraints that the toolchain does not define.
TAGS = $(shell grep -rh --include='*.go' --exclude-dir=witness '^//go:build ' */ | grep -oE '[a-z0-9_]+' | sort -u | \
	grep -vxE "go|build|cgo|race|unix|ignore|$$(go tool dist list | tr '/\n' '||')gc" | paste -sd, -)

EVERYDAY := build build-linux train bench bench-short finetune finetune-short finetune-compare kernels \
	check test test-long test-sim release gpu-check lint docs fmt clean

# Lists the given targets, or all. A "# ----" line starts a group, and "##" describes a target.
list-targets = awk -F ':.*\#\# ' -v only='$(1)' '/^\# ---- / { heading = "\n" substr($$0, 8) ":\n" } \
	/^[a-z0-9-]+:.*\#\# / && (only == "" || index(" " only " ", " " $$1 " ")) \
	{ printf "%s  make %-16s %s\n", heading, $$1, $$2; heading = "" }' $(MAKEFILE_LIST)

.PHONY: help
help:
	@$(call list-targets,$(EVERYDAY))
	@echo
	@echo 'make help-all also lists the other targets, and the variables.'

.PHONY: help-all
help-all:
	@$(call list-targets,)
	@echo
	@echo 'Variables:'
	@echo '  ARGS="..."                  extra flags for train and bench'
	@echo '  SCENARIO="scaling startup"  scenarios for bench'
	@echo '  SCRIPT=quality              script for measure: $(SCRIPTS)'
	@echo '  KERNELS="norm rope"         kernels for kernels, kernels-check and mutate'
	@echo '  MUTANTS=60                  sample size for mutate'
	@echo '  FUZZTIME=10s                time per fuzz target'
	@echo '  PACKAGES=./fsdp             packages for test and test-long'
	@echo '  TESTS="TestA TestB"         tests for test-long'
	@echo '  SKIP="TestA TestB"          tests that test-long leaves out'
	@echo '  BASE=upstream/main          the branch that check compares with'
	@echo '  FULL=1                      also run the checks that the gate leaves out'
	@echo '  PYTHON=/opt/bin/python3.14  interpreter for new Python environments (default: that of .python-version)'
	@echo '  UV=uv                       install Python packages with uv instead of pip'

# ---- Building and running

.PHONY: build
build: need-go need-cc ## Build bin/gofsdp
	@mkdir -p bin
	go build -buildvcs=auto -o bin/ ./cmd/gofsdp

.PHONY: build-linux
build-linux: need-go $(if $(ZIG),,.venv/zig/ready) ## Build bin/gofsdp-linux-amd64, the cluster's binary, on any host (Python and network once, or ZIG=FILE)
	@[ -z "$(ZIG)" ] || command -v "$(ZIG)" >/dev/null || { echo "ZIG=$(ZIG) is not a program; omit ZIG to install Zig with pip" >&2; exit 1; }
	ZIG="$(or $(if $(findstring /,$(ZIG)),$(abspath $(ZIG)),$(ZIG)),$$(echo "$(CURDIR)"/.venv/zig/lib/python*/site-packages/ziglang/zig))" PATH="$(CURDIR)/tools/release:$$PATH" \
		CC=zig-cc.sh CGO_ENABLED=1 CGO_CFLAGS='-O2 -Wno-deprecated-declarations' CGO_CPPFLAGS= CGO_LDFLAGS= GOOS=linux GOARCH=amd64 GOAMD64=v1 \
		go build -buildvcs=auto -trimpath -ldflags='-s -w -buildid= -extldflags=-s' -o bin/gofsdp-linux-amd64 ./cmd/gofsdp

.PHONY: train
ifeq ($(DEVICE),sim)
train: build-sim
	bin/gofsdp-sim train cmd/gofsdp/testdata/sim/run.yaml $(ARGS)
else
train: build ## Train a small model on Go's standard library; DEVICE=sim runs three steps on simulated GPUs
	bin/gofsdp train quickstart $(if $(DEVICE),--set scaling.device=$(DEVICE)) $(ARGS)
endif

.PHONY: build-sim
build-sim: need-go need-cc ## Build bin/gofsdp-sim, which includes the GPU simulator
	@mkdir -p bin
	go build -buildvcs=auto -tags sim,$(BASE_TAGS) -o bin/gofsdp-sim ./cmd/gofsdp

.PHONY: clean
clean: ## Remove build output and virtual environments; keep runs
	rm -rf bin .cache .venv

# ---- Testing

.PHONY: check
check: need-go need-cc ## Check formatting, and lint and test the packages that your changes affect (network once)
	@tools/check.sh $(BASE)

.PHONY: test
test: need-go need-cc ## Run the quick tests (Go and a C compiler; about four minutes on two cores, once compiled)
	$(GO_TEST) -short $(PACKAGES)

.PHONY: test-long
test-long: need-go need-cc ## Run the tests that make test skips or samples; FULL=1 adds the redundant cases
	@TESTS="$(TESTS)" SKIP="$(SKIP)" tools/test-long.sh $(PACKAGES)

# The slowest packages start first, so that none runs alone at the end.
.PHONY: test-sim
test-sim: need-go need-cc ## Run the tests that need the GPU simulator (build tag sim)
	tools/test-tagged.sh sim,$(BASE_TAGS) ./cmd/gofsdp ./nccl ./fsdp ./bench/gpucheck ./runner ./...

# The other targets, by subject. A file may use the variables of those before it.
include $(patsubst %,tools/make/%.mk,bench finetune kernels platforms integration kube release gpucheck lint downloads)

# ---- Prerequisites

.PHONY: need-go
need-go:
	@command -v go >/dev/null || { \
		echo "Go is missing; install Go $$(awk '$$1 == "go" { print $$2 }' go.mod) or newer from https://go.dev/dl" >&2; exit 1; }
	@need=$$(awk '$$1 == "go" { print $$2 }' go.mod); have=$$(go version | awk '{ sub("go", "", $$3); print $$3 }'); \
	case $$have in [0-9]*) ;; *) exit 0 ;; esac; \
	if [ "$$(printf '%s\n' "$$need" "$$have" | sort -V | head -n 1)" != "$$need" ]; then \
		echo "Go $$have is too old; install Go $$need or newer from https://go.dev/dl" >&2; exit 1; fi

.PHONY: need-cc
need-cc:
	@if [ "$(CGO_ENABLED)" = 1 ] && ! $(or $(CC),false) -std=gnu23 -fsyntax-only -x c /dev/null 2>/dev/null; then \
		echo "$(if $(CC),$(CC) cannot compile C23,no C compiler); install GCC 16 (see docs/install.md)," >&2; \
		echo "or build the slow Go reference kernels with CGO_ENABLED=0 make $(MAKECMDGOALS)" >&2; exit 1; fi
