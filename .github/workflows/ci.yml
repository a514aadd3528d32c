# The checks of each change. docs/testing.md describes them.
name: CI

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  quick:
    name: Quick tests
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/cache@v5
        with:
          path: ~/.cache/ccache
          key: ccache-quick-${{ hashFiles('Cargo.lock', '.cargo/c++', '.cargo/config.toml') }}
          restore-keys: ccache-quick-
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: sudo apt-get update && sudo apt-get install --yes ccache docker-registry libclang-dev skopeo
      # As for a newcomer, the tests that need root are skipped. The other job runs them.
      - run: CI=false cargo xtask test

  all:
    name: All checks and tests
    uses: ./.github/workflows/debian.yml
    with:
      command: .ci/run
