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

env:
  RUSTUP_TOOLCHAIN: "1.95"

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      # For the real clients. The runner has Python, Node and Maven.
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: "17"
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # As root, because the tests install packages and mount file systems.
      - name: .ci/run
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run

  # A job of its own, because a new advisory can fail it without a change of the code.
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install cargo-deny
        run: |
          CHRONIK_E2E_CACHE="$RUNNER_TEMP" tests/e2e/prepare deny
          echo "$RUNNER_TEMP/deny/bin" >>"$GITHUB_PATH"
      - run: cargo deny check --config .deny.toml advisories
      - run: tests/dependent --advisories
