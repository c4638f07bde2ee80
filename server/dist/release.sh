#!/usr/bin/env bash
# Builds the release files for this machine's architecture in DIR: an archive, the Debian packages and SHA256SUMS.
#
#   release.sh DIR [BINARY]
#
# Without BINARY, it first builds the server with the `dist` profile. If RELEASE_TAG is set, it must be `v` followed by the
# version in Cargo.toml. Needs dpkg-dev. With RELEASE_IMAGE=NAME:TAG it also builds the container image, on RELEASE_IMAGE_BASE if
# that is set, and needs buildah.
set -euo pipefail
shopt -s nullglob

fail() {
  echo "$*" >&2
  exit 1
}

if [[ $# != [12] || $1 == -* || ${2:-} == -* || -f $1 ]]; then
  echo "usage: $0 DIR [BINARY]" >&2
  exit 2
fi
here=$(realpath "$(dirname "$0")")
root=$(realpath "$here/../..")
# Stale files would be checksummed and published with the new ones.
[ ! -e "$1" ] || [ -z "$(ls -A "$1")" ] || fail "$1 is not empty; remove it or choose another directory"
command -v dpkg-shlibdeps >/dev/null || fail "dpkg-shlibdeps was not found; install dpkg-dev"
[ -z "${RELEASE_IMAGE:-}" ] || command -v buildah >/dev/null || fail "buildah was not found; install it or unset RELEASE_IMAGE"
[ -n "${SOURCE_DATE_EPOCH:-}" ] || git -C "$root" rev-parse HEAD >/dev/null 2>&1 ||
  fail "$root is not a Git checkout; set SOURCE_DATE_EPOCH to the timestamp that the files should have"

# The notices are read from the unpacked sources of every crate, which `cargo fetch` provides.
(cd "$root" && cargo fetch --locked)
version=$(cd "$root" && cargo pkgid -p detcd)
version=${version##*[#@]}
[ "${RELEASE_TAG:-v$version}" = "v$version" ] ||
  fail "the tag $RELEASE_TAG does not match the version $version in Cargo.toml"

if [ $# = 2 ]; then
  binary=$(realpath -e "$2")
else
  target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
  (cd "$root" && cargo build --profile dist --locked -p detcd --bin detcd --target-dir "$target")
  binary=$target/dist/detcd
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# DIR stays empty until every step has passed, so that a failed run can be repeated.
out=$work/out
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
if [ -n "${RELEASE_IMAGE:-}" ]; then
  "$here/image.sh" "$binary" "$RELEASE_IMAGE" "$work/image.tar" "${RELEASE_IMAGE_BASE:-}"
  gzip -n <"$work/image.tar" >"${archive%.tar.gz}-image.tar.gz"
fi
"$here/checksums.sh" "$out"
mkdir -p "$1"
mv "$out"/* "$1"
