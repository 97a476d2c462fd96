# ---- Other platforms, races and fuzzing

# By default, the race detector delays the exit of each process by a second, and these tests start hundreds.
# Package runner needs most of the binary compiled again. Dependencies compile faster without inlining.
.PHONY: test-race
test-race: need-go need-cc ## Run the quick tests of launcher and collective under the race detector; FULL=1 adds the medium ones, and runner
	GOFSDP_MEDIUM=$(FULL) GORACE="atexit_sleep_ms=50 $$GORACE" $(GO_TEST) -race -short \
		-gcflags='all=-l -dwarf=false' -gcflags='./...=-dwarf=false' ./launcher ./collective $(if $(FULL),./runner)

# The cpu package tests the kernels of every level in one run, so only whole-model comparisons are repeated.
.PHONY: test-avx2
test-avx2: need-go need-cc ## On a CPU with AVX-512, repeat the golden and bf16 tests with the AVX2 kernels
ifeq ($(shell grep -lsw avx512f /proc/cpuinfo),)
	@echo "this CPU has no AVX-512: the other targets already use the AVX2 kernels"
else
	GODEBUG=cpu.avx512f=off $(GO_TEST) -count=1 -short -run 'Transformers|PyTorch|BF16' ./fsdp
endif

# The skipped tests start other arm64 programs, expect the speed of real hardware, or cover x86 stores.
# Those that need FULL=1 here cover Go code that all platforms share.
# Debian's cross GCC is too old for C23, so it only supplies Clang's linker and runtime.
ARM64 := GOARCH=arm64 CGO_ENABLED=1 CC='clang-22 --target=aarch64-linux-gnu' CGO_CFLAGS='$(CGO_CFLAGS) -Wno-pass-failed'

.PHONY: test-arm64
test-arm64: need-go ## Test the NEON kernels under emulation (needs clang-22, aarch64-linux-gnu-gcc and qemu-aarch64)
	@hash clang-22 aarch64-linux-gnu-gcc qemu-aarch64 || \
		{ echo "on Debian: apt-get install clang-22 gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user" >&2; exit 1; }
	GOFSDP_MEDIUM=$(FULL) GOFSDP_EMULATED=1 $(ARM64) $(GO_TEST) -short -skip '^Test(PoolStress|Bind|Measured|NonTemporal$(if $(FULL),,|GEMMWorkStealing|ALaunchAllocates))' \
		-exec 'qemu-aarch64 -cpu cortex-a72 -L /usr/aarch64-linux-gnu' $(ARGS) ./cpu ./internal/kernel/simd
	$(ARM64) $(GO_TEST) -short -run Int8 -exec 'qemu-aarch64 -cpu neoverse-n1 -L /usr/aarch64-linux-gnu' ./cpu

.PHONY: test-nocgo
test-nocgo: need-go ## Test the build without cgo, which uses the Go reference kernels
	CGO_ENABLED=0 $(GO_TEST) ./cpu ./internal/backend/doctor

.PHONY: fuzz
fuzz: need-go need-cc ## Fuzz every target for FUZZTIME
	tools/fuzz.sh $(FUZZTIME)

PLATFORMS := linux/amd64 linux/arm64 darwin/arm64

.PHONY: cross
cross: need-go ## Type-check the code and its tests for the other platforms, without C
	GOFSDP_PLATFORMS='$(PLATFORMS)' $(GO_TEST) -count=1 -run '^TestPlatformsTypeCheck$$' ./internal/rules

.PHONY: cross-build
cross-build: need-go ## Compile, link and vet for those platforms (a quarter of an hour at first)
	@set -e; for platform in $(PLATFORMS); do \
		echo "CGO_ENABLED=0 $$platform"; \
		export CGO_ENABLED=0 GOOS=$${platform%/*} GOARCH=$${platform#*/}; \
		go build ./...; go build -o /dev/null ./cmd/gofsdp; go vet ./...; \
	done
