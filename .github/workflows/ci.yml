name: CI

on:
  push:
    branches: [main]
  pull_request:
  # For the soak, and for advisories, which appear without a commit.
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  tests:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    name: ${{ matrix.parts }}
    # Together, the parts are those of .ci/run.
    strategy:
      fail-fast: false
      matrix:
        parts:
          - unit
          - lint docs fuzz
          - sim
          - bench cluster chaos
          - deploy stores console gateways schemas
          - compat
          - matrix
    # The tests install Debian packages, mount small file systems and enter namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
      # tests/run gets Go and cargo-deny with it.
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ strategy.job-index }}
          cache-directories: ~/.cache/millrace-tests
      - run: tests/run ${{ matrix.parts }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: test-logs-${{ strategy.job-index }}
          path: |
            target/test-logs
            !target/test-logs/millrace

  # No test builds the profile that users install.
  release-build:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
      - run: cargo build --locked --release --package millrace-cli

  # The repetitions for which a run of .ci/run has no time. Together, the parts are `tests/run soak`.
  soak:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    name: soak ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        part: [properties, repeat, seeds, quiet, endurance]
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
      # The part `quiet` gets Go with it.
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: tests/run ${{ matrix.part }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: soak-logs-${{ matrix.part }}
          path: |
            target/test-logs
            !target/test-logs/millrace

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
        with:
          environment-name: deny
          create-args: cargo-deny
      - run: cargo deny --locked check advisories
        shell: bash -el {0}
