#!/usr/bin/env bash
# Builds the container image around a Linux binary, as an archive for `docker load`, `podman load` or `ctr images import`.
#
#   image.sh BINARY NAME:TAG ARCHIVE [BASE]
#
# BASE replaces the Containerfile's base image, and must have the binary's libc. Needs buildah, and runs nothing in the image.
set -euo pipefail

[[ $# == [34] ]] || { echo "usage: $0 BINARY NAME:TAG ARCHIVE [BASE]" >&2; exit 2; }
command -v buildah >/dev/null || { echo "buildah was not found; install it" >&2; exit 1; }
[ ! -e "$3" ] || { echo "$3 already exists; remove it or choose another name" >&2; exit 1; }
here=$(realpath "$(dirname "$0")")
epoch=${SOURCE_DATE_EPOCH:-$(git -C "$here" log -1 --format=%ct)}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

"$here/image_files.sh" "$1" "$work/stage/image"
# Without the stage that compiles, the rest of the file takes the binary from this directory.
sed '/^FROM .* AS build$/,/^$/d' "$here/Containerfile" >"$work/Containerfile"
buildah build --quiet --file "$work/Containerfile" --build-context "build=$work/stage" ${4:+--build-arg "BASE=$4"} \
  --timestamp "$epoch" --tag "docker-archive:$work/image.tar:$2" "$work/stage" >/dev/null
install -D -m 644 "$work/image.tar" "$3"
