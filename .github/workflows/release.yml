# Builds the files of a release from a tag vVERSION, and attaches them to a draft. A maintainer publishes the draft.
# If the repository's variable PUBLISH_SITE is true, it also publishes the manual on GitHub Pages.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with Cargo.toml
        run: |
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml ||
            { echo "the tag $GITHUB_REF_NAME is not the version in Cargo.toml" >&2; exit 1; }

  linux:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
          package-manager-cache: false
      # The container lacks npm.
      - run: chronik-api/packaging/site/tools target/site-tools mermaid
      # An executable needs the glibc that it was built with, and that of Debian 12 is older than the runner's.
      - name: Build the packages
        run: |
          docker run --rm --user "$(id -u):$(id -g)" --volume "$PWD":/chronik --workdir /chronik \
            "rust:$RUSTUP_TOOLCHAIN-bookworm" bash -ec '
              chronik-api/packaging/site/tools target/site-tools mdbook
              PATH=/chronik/target/site-tools/bin:$PATH chronik-api/packaging/build'
      - name: Build the images
        working-directory: target/packages
        run: |
          version=${GITHUB_REF_NAME#v}
          docker build --file image/Containerfile --tag "chronik:$version" image
          docker build --file image/Containerfile --target dev --tag chronik-dev:8 image
          docker run --rm "chronik:$version" --version
          docker save "chronik:$version" | gzip >"chronik-$version-image-$(uname -m).tar.gz"
          docker save chronik-dev:8 | gzip >"chronik-dev-$version-image-$(uname -m).tar.gz"
      - uses: actions/upload-artifact@v5
        with:
          name: ${{ matrix.runner }}
          path: target/packages/chronik*
          if-no-files-found: error

  macos:
    needs: version
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --profile dist --locked --package chronik
      - name: Write and read a record
        timeout-minutes: 3
        run: |
          PATH=$PWD/target/dist:$PATH
          cd "$(mktemp -d)"
          chronik &
          trap 'kill $!' EXIT
          until chronik topic create greetings; do sleep 1; done
          echo hello | chronik produce greetings
          test "$(chronik consume greetings --from-beginning --exit-at-end)" = hello
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
          package-manager-cache: false
      - name: Pack the program with its licences
        run: |
          brew install bash coreutils findutils
          PATH=$(brew --prefix coreutils)/libexec/gnubin:$(brew --prefix findutils)/libexec/gnubin:$PATH
          name=chronik-${GITHUB_REF_NAME#v}-macos-aarch64
          mkdir -p "target/packages/$name"
          cp target/dist/chronik "target/packages/$name"
          chronik-api/packaging/site/tools target/site-tools
          PATH=$PWD/target/site-tools/bin:$PATH chronik-api/packaging/manual "target/packages/$name/docs"
          chronik-api/packaging/licences >"target/packages/$name/copyright"
          tar -czf "target/packages/$name.tar.gz" -C target/packages "$name"
      - uses: actions/upload-artifact@v5
        with:
          name: macos
          path: target/packages/*.tar.gz
          if-no-files-found: error

  draft:
    needs: [linux, macos]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v6
        with:
          merge-multiple: true
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum chronik* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes chronik* SHA256SUMS

  site:
    needs: draft
    if: vars.PUBLISH_SITE == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    environment: github-pages
    permissions:
      contents: read
      id-token: write
      pages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
          package-manager-cache: false
      - name: Build the site
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
          chronik-api/packaging/site/tools target/site-tools
          PATH=$PWD/target/site-tools/bin:$PATH chronik-api/packaging/manual --site target/site
      - uses: actions/upload-pages-artifact@v4
        with:
          path: target/site
      - uses: actions/deploy-pages@v4
