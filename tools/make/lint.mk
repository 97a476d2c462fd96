# ---- Lint, formatting and generated files

.PHONY: lint
lint: lint-go lint-python lint-workflows ## Run all linters

# Many functions have callers only on Linux, so other systems skip the checks for unused code.
STATICCHECK := $(TOOLS)/staticcheck$(if $(ON_LINUX),, -checks inherit,-U1000)

.PHONY: lint-go
lint-go: lint-format lint-packages lint-vet lint-cgo lint-deadcode ## Run gofumpt, vet, staticcheck and deadcode

.PHONY: lint-format
lint-format: $(TOOLS)/built
	@set -e; unformatted=$$($(TOOLS)/gofumpt -l */); if [ -n "$$unformatted" ]; then \
		echo "not formatted; run make fmt:"; echo "$$unformatted"; exit 1; fi

# With -trimpath, cached cgo output carries the paths of whichever checkout built it first, which may be gone.
# lint-cgo and lint-deadcode use those paths, so they make output of their own, without compiling the C files.
EMPTY_C = PATH="$(CURDIR)/tools/lint:$$PATH" REAL_CC="$(CC)" CC=empty-c.sh

# tools/staticcheck includes vet. Only internal/backend has a file that the tags exclude.
.PHONY: lint-packages
lint-packages: need-go need-cc $(TOOLS)/built
	$(STATICCHECK) -tags $(TAGS),$(BASE_TAGS) $(PACKAGES)
	$(STATICCHECK) ./internal/backend

# The toolchain's own vet also follows a few variables that staticcheck's parser does not resolve.
.PHONY: lint-vet
lint-vet: need-go need-cc
	go vet -cgocall=false -tags $(TAGS),$(BASE_TAGS) $(PACKAGES)
	go vet -cgocall=false ./internal/backend

.PHONY: lint-cgo
lint-cgo: need-go need-cc
	CGO_CPPFLAGS=-DCHECKOUT=$$(pwd | cksum | cut -d' ' -f1) $(EMPTY_C) go vet -cgocall -tags $(TAGS),$(BASE_TAGS) \
		$$(go list -tags $(TAGS),$(BASE_TAGS) -f '{{if .CgoFiles}}{{.ImportPath}}{{end}}' $(PACKAGES))

.PHONY: lint-deadcode
lint-deadcode: need-go need-cc $(TOOLS)/built
ifneq ($(ON_LINUX),)
	GOFLAGS=-gcflags=all=-dwarf=false $(EMPTY_C) tools/lint/deadcode.sh $(TOOLS)/deadcode -tags $(TAGS),$(BASE_TAGS)
endif

.PHONY: lint-workflows
lint-workflows: .cache/actionlint/actionlint ## Run actionlint on the GitHub workflows (network once)
	$< .github/workflows/*.yml

.cache/actionlint/actionlint: | need-go
	GOOS= GOARCH= CGO_ENABLED=0 GOBIN="$(CURDIR)/$(@D)" go install github.com/rhysd/actionlint/cmd/actionlint@v1.7.12

.PHONY: docs
docs: need-go need-cc ## Regenerate the references of commands, configuration keys and trainer keys in docs/reference
	go test ./cmd/gofsdp ./config/trainerkeys -run TestReferenceDocs -rewrite

.PHONY: vulncheck
vulncheck: need-go need-cc ## Check the command and this Go's standard library for known vulnerabilities (network)
	go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 -tags $(BASE_TAGS) $(ARGS) ./cmd/gofsdp

.PHONY: lint-python
lint-python: .venv/lint/ready ## Run ruff, and mypy outside tests (network once, Python)
	.venv/lint/bin/ruff check
	.venv/lint/bin/ruff check --show-files | sed -E 's|^$(CURDIR)/||; /(^|\/)(test_|tests\/|testdata\/)|_test\.py$$/d' | xargs -r .venv/lint/bin/mypy

.PHONY: fmt
fmt: need-go $(TOOLS)/built ## Format the Go code
	$(TOOLS)/gofumpt -w */

.PHONY: tools
tools: $(TOOLS)/built ## Build the development tools that tools/go.mod pins

# The tools run on the host, also during a cross build.
$(TOOLS)/built: tools/go.mod tools/go.sum tools/staticcheck/main.go
	@$(MAKE) --no-print-directory need-go
	@mkdir -p $(TOOLS)
	cd tools && GOOS= GOARCH= CGO_ENABLED=0 go build -o ../$(TOOLS)/ tool
	@touch $@

.PHONY: golden
golden: .venv/model/ready .venv/trl/ready .venv/pixels/ready .venv/swift/ready ## Regenerate the reference data with the pinned Python libraries (network, Python, 6 GB)
	.venv/model/bin/python tools/golden/model/make.py model/testdata/golden
	.venv/model/bin/python tools/golden/fsdp2/make.py fsdp/testdata/fsdp2
	.venv/model/bin/python tools/golden/model/prefixes.py fsdp/testdata/prefixes
	.venv/model/bin/python tools/golden/model/images.py fsdp/testdata/images
	PYTHONPATH=$(TRL) .venv/model/bin/python tools/golden/model/towers.py fsdp/testdata/towers
	.venv/model/bin/python tools/golden/huggingface/make.py internal/checkpoint/hf/testdata/transformers
	.venv/model/bin/python tools/golden/tokenizer/make.py
	PYTHONPATH=$(TRL) .venv/model/bin/python tools/golden/rows/make.py internal/data/rows/testdata
	PYTHONPATH=$(PIXELS) .venv/model/bin/python tools/golden/pixels/make.py internal/data/pixels/testdata
	.venv/swift/bin/python tools/golden/video/frames.py internal/data/videofile/testdata/frames.jsonl
