# Builds every package. For a tag, it attaches them to a draft release.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.100"
  CAUSEWAY_ADVISORIES: required

jobs:
  audit:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: scripts/deny.sh

  linux:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: make package wheel
      - name: Build the image from the packaged programs
        run: |
          mkdir "$RUNNER_TEMP/tree"
          tar -xf dist/causeway-*.tar.gz -C "$RUNNER_TEMP/tree" --strip-components 1
          make image PROGRAMS="$RUNNER_TEMP/tree/bin"
      - name: Package the Helm chart and the SDK alone
        if: runner.arch == 'X64'
        run: |
          helm package packaging/helm --destination dist
          python3 -m pip wheel --no-deps --wheel-dir dist ./sdk/python
      - uses: actions/upload-artifact@v4
        with:
          name: linux-${{ runner.arch }}
          path: dist
          if-no-files-found: error

  client:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: x86_64-pc-windows-gnu, runner: ubuntu-24.04 }
          - { target: aarch64-apple-darwin, runner: macos-15 }
          - { target: x86_64-apple-darwin, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target "$TARGET"
      - if: contains(matrix.target, 'windows')
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends gcc-mingw-w64-x86-64-win32
      - run: scripts/wheel.sh
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.target }}
          path: dist
          if-no-files-found: error

  # Each wheel is installed and started on its own system.
  start:
    needs: [linux, client]
    strategy:
      fail-fast: false
      matrix:
        include:
          - { artifact: linux-X64, runner: ubuntu-24.04 }
          - { artifact: linux-ARM64, runner: ubuntu-24.04-arm }
          - { artifact: x86_64-pc-windows-gnu, runner: windows-2025 }
          - { artifact: aarch64-apple-darwin, runner: macos-15 }
          - { artifact: x86_64-apple-darwin, runner: macos-15-intel }
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - uses: actions/download-artifact@v4
        with:
          name: ${{ matrix.artifact }}
      - shell: bash
        run: |
          rm -f ./*-any.whl
          python -m pip install ./*.whl
          python -c 'import causeway'
          causeway run --print -- python train.py

  publish:
    if: github.ref_type == 'tag'
    needs: [audit, start]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: sha256sum -- * > SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Causeway ${GITHUB_REF_NAME#v}" -- *
