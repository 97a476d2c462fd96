# The suites that are sampled or skipped without FULL=1, split to fit GitHub's limit of six hours per job.
name: Weekly

on:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {steps: test fuzz train zig api}
          - {steps: kube}
          - {steps: ray s3}
          - {steps: sim, full: 1/5000} # a sample: the whole sharding matrix is too large for the simulator
          - {steps: long-compute arm64}
          - {steps: huggingface peft trl chat tokenizer}
          - {steps: test-long}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: golang:1.26-bookworm
      # The tests create network and mount namespaces, and need an init process that reaps orphans.
      options: --privileged --init --shm-size=4g
    env:
      FULL: ${{ matrix.full || '1' }}
      # The checkout belongs to the runner's user, and the container runs as root.
      GIT_CONFIG_COUNT: 1
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: .ci/run ${{ matrix.steps }}
