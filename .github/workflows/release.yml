# Turns the tag vVERSION into a draft release. The checklist: docs/internals/howto/release.md
#
# The jobs that compile use no cache and can write nothing. The job that can write compiles nothing.
name: Release

on:
  push:
    tags: [v*]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}

env:
  # For the packages' notices, and the links in the release's notes.
  PI_SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}

jobs:
  tag:
    name: Check the tag
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: .ci/release notes "$GITHUB_REF_NAME"

  linux:
    name: Packages (${{ matrix.runner }})
    needs: tag
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    # The packages need a glibc that is at least as new as this one: 2.36, of Debian 12.
    container: rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: .ci/prepare build
      - run: cargo xtask package --tuned
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: target/packages
          if-no-files-found: error

  macos:
    name: Clients for macOS
    needs: tag
    runs-on: macos-15
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo xtask package --clients
      - run: target/release/pi --version
      - uses: actions/upload-artifact@v7
        with:
          name: macos
          path: target/packages
          if-no-files-found: error

  first-pull:
    name: First pull (${{ matrix.runner }})
    needs: linux
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: ${{ matrix.runner }}
          path: target/packages
      - run: sudo apt-get update && sudo apt-get install --yes debian-archive-keyring mmdebstrap
      - run: sudo deploy/debian/first-pull.sh target/packages

  draft:
    name: Draft release
    needs: [first-pull, macos]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write # Creates the release.
      packages: write # Pushes the image and the charts.
      id-token: write # Signs the attestations.
      attestations: write # Stores them.
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: target/built
      - run: .ci/release collect target/dist target/built/*
      - run: .ci/release notes "$GITHUB_REF_NAME" >target/notes.md

      - name: Push the image and the charts
        id: image
        env:
          TOKEN: ${{ github.token }}
        run: |
          name=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          digest=$(.ci/release push target/dist "$name")
          printf 'name=%s\ndigest=%s\n' "$name" "$digest" >>"$GITHUB_OUTPUT"

      - name: Attest the files
        uses: actions/attest-build-provenance@v4
        with:
          subject-path: target/dist/*
      - name: Attest the image
        uses: actions/attest-build-provenance@v4
        with:
          subject-name: ${{ steps.image.outputs.name }}
          subject-digest: ${{ steps.image.outputs.digest }}

      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file target/notes.md target/dist/*
        env:
          GH_TOKEN: ${{ github.token }}
