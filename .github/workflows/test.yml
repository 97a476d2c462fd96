name: Test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true

jobs:
  gate:
    uses: ./.github/workflows/ci.yml

  make:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, macos-15]
        target: [lint, test]
        include:
          - {os: macos-15, target: build-linux}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v3
        if: runner.os == 'Linux'
        with:
          init-shell: none
      - run: tools/install-gcc.sh "$RUNNER_TEMP" && echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
        if: runner.os == 'Linux'
      - run: make ${{ matrix.target }}
