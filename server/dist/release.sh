#!/usr/bin/env bash
# Builds the release files for this machine's architecture in DIR: an archive, the Debian packages and SHA256SUMS.
#
#   release.sh DIR [BINARY]
#
# Without BINARY, it first builds the server with the `dist` profile. If RELEASE_TAG is set, it must be `v` followed by the
# version in Cargo.toml. Needs dpkg-dev.
set -euo pipefail
shopt -s nullglob

[ $# = 1 ] || [ $# = 2 ] || { echo "usage: $0 DIR [BINARY]" >&2; exit 2; }
here=$(realpath "$(dirname "$0")")
root=$(realpath "$here/../..")
out=$1
# Stale files would be checksummed and published with the new ones.
[ ! -e "$out" ] || [ -z "$(ls -A "$out")" ] || { echo "$out is not empty" >&2; exit 1; }

# The notices are read from the unpacked sources of every crate, which `cargo fetch` provides.
(cd "$root" && cargo fetch --locked)
version=$(cd "$root" && cargo pkgid -p detcd)
version=${version##*[#@]}
[ "${RELEASE_TAG:-v$version}" = "v$version" ] ||
  { echo "the tag $RELEASE_TAG does not match the version $version in Cargo.toml" >&2; exit 1; }

if [ $# = 2 ]; then
  binary=$(realpath -e "$2")
else
  target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
  (cd "$root" && cargo build --profile dist --locked -p detcd --bin detcd --target-dir "$target")
  binary=$target/dist/detcd
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
archive=$("$here/archive.sh" "$binary" "$out")
# Test the stripped binary that users get.
tar -C "$work" --strip-components=1 -xf "$archive"
"$here/smoke_test.sh" "$work/detcd"

"$here/deb.sh" "$binary" "$out"
# GitHub renames assets that contain the `~` of a pre-release version, which would invalidate SHA256SUMS.
for package in "$out"/*~*.deb; do
  name=${package##*/}
  mv "$package" "$out/${name//\~/.}"
done
"$here/checksums.sh" "$out"
