# Builds the archives of a tag, and attaches them to a draft release. See docs/dev/releasing.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container: golang:1.27-bookworm # its binaries need only glibc 2.34
    env:
      # The checkout belongs to the runner's user, and the container runs as root.
      GIT_CONFIG_COUNT: 1
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The image may lag behind Go's newest patch.
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: tools/install-gcc.sh "$RUNNER_TEMP" && echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
      - run: make release
      - uses: actions/upload-artifact@v6
        with:
          name: linux
          path: dist/*.tar.gz
          if-no-files-found: error

  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true # the runner's own Go may lack the newest patch
          cache: false
      - run: make release
      - uses: actions/upload-artifact@v6
        with:
          name: macos
          path: dist/*.tar.gz
          if-no-files-found: error

  draft:
    needs: [linux, macos]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          path: dist
          merge-multiple: true
      - run: make release-draft
        env:
          GH_TOKEN: ${{ github.token }}
