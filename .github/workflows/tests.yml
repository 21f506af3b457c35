# The default suites and the audit of dependencies, for each push and pull request. The other workflows call this one.
name: Tests

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:
    inputs:
      due-minutes:
        description: Instead of the default suites, run those that have waited longest and fit into this time
        type: number
        default: 0

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  suites:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The suites need root on Debian. They start containers, whose files cannot lie on an overlay.
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --cgroupns host --init --tmpfs /dev/shm:exec,size=8g
      volumes: [/tmp, /var/tmp, /var/lib/kagero, /var/lib/docker]
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # tests of upgrades build earlier releases
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
      - name: Install Python and Node.js
        run: echo "$(tests/tools/pinned languages)/bin" >>"$GITHUB_PATH"
      - name: Prepare the tools
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
      - name: Run the default suites
        if: ${{ !inputs.due-minutes }}
        timeout-minutes: 120
        run: .ci/run
      - name: Fetch the record of earlier runs
        id: record
        if: inputs.due-minutes
        uses: actions/cache/restore@v5
        with:
          path: target/suite-record
          key: suite-runs-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: suite-runs-
      - name: Run the suites that are due
        if: inputs.due-minutes
        timeout-minutes: 330 # less than the job has, so that the record is kept
        env:
          MINUTES: ${{ inputs.due-minutes }}
          SUITE_RECORD: target/suite-record
        # The workflow cannot commit, so it continues a copy of the record. Of a suite's lines, the newest counts.
        run: |
          mkdir -p target
          cat tests/record.txt >>"$SUITE_RECORD"
          .ci/run --due "$MINUTES"
      - name: Keep the record
        if: always() && steps.record.outcome == 'success'
        uses: actions/cache/save@v5
        with:
          path: target/suite-record
          key: ${{ steps.record.outputs.cache-primary-key }}
      - name: Audit the dependencies
        if: ${{ !cancelled() }}
        run: .ci/run dependencies advisories
