#!/usr/bin/env bash
# Writes the files that the container image adds to its base into DIR/bin and DIR/doc.
#
#   image_files.sh BINARY DIR
set -euo pipefail
umask 022

[ $# = 2 ] || { echo "usage: $0 BINARY DIR" >&2; exit 2; }
here=$(realpath "$(dirname "$0")")
mkdir -p "$2"/{bin,doc}
# Keep the symbol names, which profiles (--enable-pprof) and backtraces need.
strip --strip-debug -o "$2/bin/detcd" "$1"
for name in etcd etcdctl etcdutl; do ln -s detcd "$2/bin/$name"; done
"$here/notices.sh" >"$2/doc/third-party-notices"
install -m 644 "$here/../../LICENSE" "$2/doc"
