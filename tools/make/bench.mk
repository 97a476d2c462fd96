# ---- Benchmarks

SCENARIO_FILES = $(SCENARIO:%=bench/scenarios/%.yaml)

.PHONY: bench
bench: build $(if $(shell grep -ls 'python' $(SCENARIO_FILES)),.venv/peers/ready) ## Run the benchmark scenarios and render the report (all of them: up to 100 minutes)
	bin/gofsdp bench run $(SCENARIO_FILES) $(ARGS)
	bin/gofsdp bench report

.PHONY: bench-short
bench-short: build ## Smoke-test the benchmarks, without PyTorch
	bin/gofsdp bench operations --short
	bin/gofsdp bench collectives --short
	bin/gofsdp bench ranks --short
	bin/gofsdp bench run bench/scenarios/short.yaml --out .cache/bench

.PHONY: bench-network
bench-network: BENCH = Network|NetworkCompression|NetworkPipeline
bench-network: need-go need-cc .venv/model/ready ## Measure strategies, compression and the pipeline on a rate-limited link, against PyTorch (root, iproute2, g++, Python)
	go test ./bench -timeout=0 -v -run '^$$' -bench '^Benchmark($(BENCH))$$' -benchtime=1x $(ARGS)

.PHONY: bench-peers
bench-peers: .venv/peers/ready ## Install and check the PyTorch and Ray baselines (network, Python, 7 GB)
	.venv/peers/bin/python bench/peers/check.py

.PHONY: bench-mlflow
bench-mlflow: need-go need-cc .venv/mlflow/ready ## Measure the quickstart's step time with and without run.mlflow (network once, Python)
	GOFSDP_MLFLOW_VENV=$(CURDIR)/.venv/mlflow go test -timeout=30m -run '^$$' -bench MLflowOverhead -benchtime=5x ./runner $(ARGS)

.PHONY: bench-data
bench-data: build .venv/model/ready ## Measure data preparation, and transformers on chats (network, Python, 6 GB)
	.venv/model/bin/python bench/peers/prepare.py bin/gofsdp $(DATA_BENCH)

.PHONY: bench-int8
bench-int8: need-go need-cc .cache/smollm2/ready ## Measure an int8 base's KL divergence and decoding speed against f32 on SmolLM2 (network once, Python)
	GOFSDP_MODELS=$(CURDIR)/.cache go test ./internal/inference -run '^$$' -bench Int8KL -benchtime=1x $(ARGS)
	GOFSDP_MODELS=$(CURDIR)/.cache go test ./internal/inference -run '^$$' -bench Int8Decoding -benchtime=5x $(ARGS)
