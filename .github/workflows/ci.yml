# Runs the linters, the tests and the package tests on both architectures. `.ci/run` also runs tests that need other programs.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  make:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        target: [lint, check-without-sql, test, test-packages]
        exclude:
          - {runner: ubuntu-24.04-arm, target: lint}
          - {runner: ubuntu-24.04-arm, target: check-without-sql}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    container:
      image: rust:1.95-bookworm
      # The package tests boot systemd in their own namespaces.
      options: --init ${{ matrix.target == 'test-packages' && '--privileged' || '' }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The checkout belongs to another user than the container's.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The make targets use it to install RocksDB, cargo-nextest, cargo-deny and actionlint.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: rustup component add clippy rustfmt
      - run: make ${{ matrix.target }}
