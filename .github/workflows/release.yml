# Builds the packages and images on both architectures. For a tag, it attaches them to a draft release, which a maintainer publishes.
name: Release

on:
  push:
    tags: ['v*']
  workflow_dispatch:

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make check-version
        env:
          TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}

  package:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The packages run on this Debian release and on newer systems.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The checkout belongs to another user than the container's.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make package
      - uses: actions/upload-artifact@v4
        with:
          name: package-${{ runner.arch }}
          path: dist/
          if-no-files-found: error

  image:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make image-archive
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ runner.arch }}
          path: dist/
          if-no-files-found: error

  draft:
    if: github.ref_type == 'tag'
    needs: [package, image]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          path: artifacts
      # Both architectures produce the same chart.
      - name: Compute the checksums of all architectures
        run: |
          mkdir dist
          find artifacts -type f ! -name SHA256SUMS -exec cp {} dist/ \;
          cd dist
          sha256sum -- tricord* > SHA256SUMS
      - name: Create the draft release
        run: gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --notes 'Read CHANGELOG.md before you upgrade.'
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
