#!/usr/bin/env bash
# Writes DIR/SHA256SUMS for the archives and Debian packages in DIR. Verify them there with `sha256sum -c SHA256SUMS`.
#
#   checksums.sh DIR
set -euo pipefail
shopt -s nullglob
export LC_ALL=C

[ $# = 1 ] || { echo "usage: $0 DIR" >&2; exit 2; }
cd "$1"
files=(*.deb *.tar.gz)
[ ${#files[@]} -gt 0 ] || { echo "no archive or package in $1" >&2; exit 1; }
sha256sum -- "${files[@]}" | tee SHA256SUMS
