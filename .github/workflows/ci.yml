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
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      # The runner's default compiler does not know -std=c23.
      - name: Use GCC 14 as cc
        run: |
          sudo update-alternatives --install /usr/bin/cc cc /usr/bin/gcc-14 100
          cc -std=c23 -fsyntax-only -x c /dev/null
      # For the real clients.
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
          package-manager-cache: false
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: "25"
      - name: Install Maven
        env:
          VERSION: 3.10.3
          SUM: 7d3df2acfb4fd2a6e0e2bd19509e336484cc7c205e6c26bdba4cf5656a6513ee64d97e8de0350eb484b8e905c9b4b0058b9a14086293fed788599b593a3c16ff
        run: |
          cd "$RUNNER_TEMP"
          curl --fail --silent --show-error --output maven.tar.gz \
            "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$VERSION/apache-maven-$VERSION-bin.tar.gz"
          sha512sum --check --quiet <<<"$SUM  maven.tar.gz"
          tar -xzf maven.tar.gz
          echo "$PWD/apache-maven-$VERSION/bin" >>"$GITHUB_PATH"
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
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
