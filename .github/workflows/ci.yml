# The jobs for Linux only call .ci/run, so each can be repeated on any machine. The step workflows checks that no step
# is missing.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  debian:
    name: ${{ matrix.steps }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.100-bookworm
      # Tests mount disks, make network namespaces, and need somebody who reaps orphans.
      options: --privileged --init
    env:
      # The checkout belongs to another user than the container's.
      GIT_CONFIG_COUNT: 1
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    strategy:
      fail-fast: false
      matrix:
        include:
          - steps: test docs readme
          - steps: release crates
          - steps: downloads
          - steps: format protos packages licences lint lint-test ci-test workflows clippy rustdoc
          - steps: documented stored-data operations upgrades timed
          - steps: sdk-python sdk-go sdk-js sdk-java sdks elections example web site guides fuzz
          - steps: election-faults stubs
          - steps: guard
          - steps: tools storage abuse bench simulation safety-bugs campaign bugs table model
          - steps: kube kube-rs kubernetes chaos
          - steps: chart
          - steps: postgresql patroni
    steps:
      - uses: actions/checkout@v7
        with:
          # Tests take the latest release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ strategy.job-index }}
      - run: .ci/run ${{ matrix.steps }}

  # These steps reach their containers over loopback, so they run beside the engine.
  docker:
    name: ${{ matrix.steps }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        include:
          - steps: compose tutorial runbook install
          - steps: compose-upgrade
          - steps: image
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: sudo -E env "PATH=$PATH" .ci/run ${{ matrix.steps }}

  macos:
    runs-on: macos-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # This installs the version of rust-toolchain.toml.
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@v2
      - run: cargo build --locked -p tenure-server -p tenure-cli -p tenure-client
        env:
          RUSTFLAGS: -D warnings
