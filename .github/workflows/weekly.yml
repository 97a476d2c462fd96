# Every step of .ci/run with FULL=1. Each is a job, to fit GitHub's limit of six hours per job.
# The step unpinned calls make test-unpinned, so that a new release of a library shows its effects here.
name: Weekly

on:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # Every job runs setup, and audit needs the results of all others.
      - id: list
        shell: bash
        run: .ci/run --list | jq -Rnr '"steps=\([inputs | split(" ")[0]] - ["setup", "audit"])"' >>"$GITHUB_OUTPUT"

  full:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    uses: ./.github/workflows/ci.yml
    with:
      step: ${{ matrix.step }}

  audit:
    needs: full
    if: ${{ !cancelled() }}
    uses: ./.github/workflows/ci.yml
    with:
      step: audit

  # It is no step of .ci/run, since its result changes with the database of advisories.
  vulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true # as for a release
          cache: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: tools/install-gcc.sh "$RUNNER_TEMP" && echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
      - run: make vulncheck
