# Publishes the packages of deploy/package.sh when a tag such as v0.2.0 is pushed. The tag must name the version in Cargo.toml.
# Started by hand, it builds and tries the packages, and publishes nothing.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  tests:
    uses: ./.github/workflows/tests.yml

  package:
    needs: tests
    strategy:
      matrix:
        include:
          - { platform: linux-amd64, runner: ubuntu-24.04 }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm }
          - { platform: macos-arm64, runner: ubuntu-24.04 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Install the compiler
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
      - name: Compare the tag with the version
        if: github.event_name == 'push'
        run: |
          version="$(cargo metadata --no-deps --format-version 1 | jq -r '.packages[] | select(.name == "kagero").version')"
          if [[ "$GITHUB_REF_NAME" != "v$version" ]]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml says $version. Change one of them."
            exit 1
          fi
          if ! grep -qxF "## ${version%%-*}" deploy/CHANGELOG.md; then
            echo "::error::deploy/CHANGELOG.md has no section for $version. Write one."
            exit 1
          fi
      - name: Build the packages
        run: deploy/package.sh ${{ matrix.platform }}
      - name: Run the demo from each package
        if: startsWith(matrix.platform, 'linux')
        run: sudo env PACKAGES=target/package tests/manual/installs package
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.platform }}
          path: target/package/
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: package
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          path: built
      - name: Gather the packages and their checksums
        run: |
          mkdir release
          mv built/*/kagero* release/
          cat built/*/SHA256SUMS > release/SHA256SUMS
          cd release
          sha256sum --check --strict SHA256SUMS
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          IS_PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          gh release create "$GITHUB_REF_NAME" release/* --verify-tag --prerelease="$IS_PRERELEASE" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/deploy/CHANGELOG.md)."
