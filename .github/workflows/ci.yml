# Runs .ci/run for the other workflows.
name: CI

on:
  workflow_call:
    inputs:
      step:
        description: One step of .ci/run --list, which runs with FULL=1; empty runs the gate
        type: string
        default: ""

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.step && 360 || 90 }}
    container:
      image: golang:1.27-bookworm
      # The tests create network and mount namespaces, and need an init process that reaps orphans.
      options: --privileged --init --shm-size=4g
    env:
      STEP: ${{ inputs.step }}
      FULL: ${{ inputs.step && '1' || '' }}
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
      - if: inputs.step == 'audit'
        uses: actions/download-artifact@v7
        with:
          pattern: tests-*
          path: .cache/ci/tests
      - run: .ci/run ${STEP:+"$STEP"}
      - if: ${{ !cancelled() && inputs.step != 'audit' }}
        uses: actions/upload-artifact@v6
        with:
          name: tests-${{ inputs.step || 'gate' }}
          path: .cache/ci/tests
          include-hidden-files: true
          if-no-files-found: ignore
          overwrite: true
