# Builds the packages, keeps them as the artifact "packages", and runs the stock checks with them on a runner's KVM.
name: packages

on:
  workflow_dispatch:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    # The programs need at least the C library that they were built with, so this is the oldest supported Debian.
    container: rust:1-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version-file: web/panel/package.json
      - run: apt-get update && apt-get install --yes --no-install-recommends libvirt-dev zip
      - run: node/package/build.sh
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/package
          if-no-files-found: error

  check:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: target/package
      - run: sudo apt-get update && sudo apt-get satisfy --yes binutils "$(dpkg-deb --field target/package/waifud_*_amd64.deb Depends)"
      - run: sudo tests/lab/stock/this-machine.sh target/package
