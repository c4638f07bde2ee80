# A tag vVERSION creates a draft release. A manual run only builds the files, as workflow artifacts.
# The work is done by scripts in server/dist, so that it can be reproduced locally.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    # A binary needs the glibc that it was linked against or a newer one, so build on Debian 12.
    container: rust:1.100-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Trust the checkout
        # It belongs to the runner's user, and the scripts read the commit time as root.
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Build, test and package
        env:
          RELEASE_TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
        run: server/dist/release.sh target/packages
      - name: Keep one copy of the architecture-independent package
        if: matrix.arch != 'amd64'
        run: rm target/packages/*_all.deb
      - uses: actions/upload-artifact@v6
        with:
          name: detcd-${{ matrix.arch }}
          path: |
            target/packages/*.deb
            target/packages/*.tar.gz
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          path: target/packages
          merge-multiple: true
      - run: server/dist/checksums.sh target/packages
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: >-
          gh release create "$GITHUB_REF_NAME" target/packages/* --draft --verify-tag
          --title "detcd ${GITHUB_REF_NAME#v}" --notes "See CHANGELOG.md for the changes in this release."
