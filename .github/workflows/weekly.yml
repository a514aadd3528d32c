# The checks that take too long for each change, or that can fail without a change.
name: Weekly

on:
  schedule:
    - cron: 17 3 * * 1
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}

jobs:
  debian:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: Advisories
            command: cargo xtask advisories
          - name: What CI leaves out
            command: cargo xtask prerelease
          - name: Chart
            command: cargo xtask chart
          - name: Every remote call fails
            command: cargo xtask setup && PI_TEST_EVERY_CALL=deploy,restart,restore cargo xtask test --all failed_calls
          - name: Fuzzing
            command: cargo xtask fuzz --seconds 180
          - name: Guides with systemd
            command: cargo xtask setup && cargo xtask package --tuned && tests/machines/check.sh target/packages
          - name: New seeds
            command: cargo xtask search --minutes 60
          - name: README on Debian sid with the latest Rust
            command: >-
              apt-get install --yes mmdebstrap && rustup toolchain install stable --profile minimal &&
              .ci/newcomer --rust "$(rustc +stable --print sysroot)" --root /var/lib/docker/sid sid
    uses: ./.github/workflows/debian.yml
    with:
      command: ${{ matrix.command }}

  arm64:
    name: Quick tests on arm64
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 180
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools
      - run: sudo apt-get update && sudo apt-get install --yes ccache docker-registry libclang-dev skopeo
      # The tests that need root are skipped.
      - run: CI=false cargo xtask test
      - run: cargo xtask package --tuned

  macos:
    name: Clients on macOS
    runs-on: macos-15
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      # The tests with a terminal need the program `script` of util-linux, and that of
      # completion needs the slow clock, which only Linux can preload.
      - run: >-
          cargo test --locked --no-fail-fast
          --package pi-client --package pi-cli --package pi-plugins -- --skip terminal
          --skip a_shell_completes_names --include-ignored
      - run: cargo xtask package --clients
