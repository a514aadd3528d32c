# Runs a command on the system that the tests are written for: Debian 12, as root, with Docker.
name: Debian

on:
  workflow_call:
    inputs:
      command:
        description: The shell command, which runs in the checkout
        type: string
        required: true

permissions:
  contents: read

jobs:
  run:
    name: ${{ inputs.command }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1.100.1-bookworm
      # The tests mount disks, and start containers and kubelets.
      options: --privileged --init --cgroupns host --volume /var/lib/docker
    steps:
      - uses: actions/checkout@v6
        with:
          # The compatibility checks build the previous release, and fail without its commit.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/cache@v5
        with:
          path: ~/.cache/ccache
          key: ccache-debian-${{ hashFiles('Cargo.lock', '.cargo/c++', '.cargo/config.toml') }}
          restore-keys: ccache-debian-
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: .ci/prepare test
      - run: bash -euc "$COMMAND"
        env:
          COMMAND: ${{ inputs.command }}
