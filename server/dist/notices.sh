#!/usr/bin/env bash
# Prints the third-party licence notices to distribute with the binary: each text once, after the crates that use it.
#
#   notices.sh
#
# Notices come from the unpacked sources of the crates in Cargo.lock, including tool and test dependencies. A crate that
# was never unpacked is in no binary built here. `cargo fetch --locked` unpacks all of them, so that the output is the
# same on every machine.
set -euo pipefail

root=$(realpath "$(dirname "$0")/../..")
registry=${CARGO_HOME:-$HOME/.cargo}/registry/src

mapfile -t crates < <(awk -F '"' '
    /^name = / { name = $2 }
    /^version = / { version = $2 }
    /^source = "registry/ { print name "-" version }' "$root/Cargo.lock")
sources=()
for crate in "${crates[@]}"; do
    for source in "$registry"/*/"$crate"; do
        [ ! -d "$source" ] || sources+=("$source")
    done
done
[ ${#sources[@]} -gt 0 ] || { echo "no crate from Cargo.lock is unpacked in $registry; run cargo fetch --locked" >&2; exit 1; }

# Includes the notices of bundled C code. A crate without a notice file names its licence in its manifest.
find "${sources[@]}" -type f \
    -iregex '.*/\(un\)?\(licen[cs]es?\|copying\|notice\|copyright\)\([-_.][^/]*\)?' \
    ! -iregex '.*\.\(rs\|c\|h\|go\|py\|pl\|sh\|json\|toml\|ya?ml\)' -print0 |
    LC_ALL=C sort -z | xargs -0 sha256sum | awk -v from="$registry/" '
    {
        hash = $1
        file = substr($0, 67)
        crate = substr(file, length(from) + 1)
        sub(/^[^\/]*\//, "", crate)
        sub(/\/.*/, "", crate)
        if (!(hash in first)) { first[hash] = file; order[++count] = hash }
        if (last[hash] != crate) { crates[hash] = crates[hash] " " crate; last[hash] = crate }
    }
    END {
        for (at = 1; at <= count; at++) {
            print "==" crates[order[at]] "\n"
            while ((getline line < first[order[at]]) > 0) print line
            close(first[order[at]])
            print ""
        }
    }'
