#!/usr/bin/env bash
# Follows docs/testing-applications.md in a new project outside the workspace, which depends on the last commit by its git URL.
# Usage: tutorial.sh [DIRECTORY]. Without a directory, a temporary one is used.
set -euo pipefail
root=$(git -C "$(dirname "$0")" rev-parse --show-toplevel)
project=${1:-$(mktemp -d)}
[ $# -gt 0 ] || trap 'rm -rf "$project"' EXIT
mkdir -p "$project/src" "$project/tests"
cd "$project"
unset CARGO_TARGET_DIR RUSTFLAGS

awk -v url="file://$root" '
  /^<!-- file: / { file = $3; getline; next }
  /^```/ { file = "" }
  file != "" { gsub(/REPOSITORY_URL/, url); print >file }' "$root/docs/testing-applications.md"
rm -f Cargo.lock

# fails_with TEXT COMMAND..
fails_with() {
  local text=$1
  shift
  if "$@" 2>&1 | tee output || ! grep -qF -- "$text" output; then
    echo "expected a failure with: $text" >&2
    exit 1
  fi
}

echo "--- without the cfg, the test prints the command to use"
fails_with "$(cat test.sh)" env CARGO_TARGET_DIR=plain cargo test

echo "--- the bug is found, and the replay command finds it again"
fails_with "an invoice number was issued twice" bash test.sh
[ -s "$(sed -n 's/^timeline: //p' output)" ]
fails_with "$(grep -m 1 '^seed ' output)" bash -c "$(sed -n 's/^replay: //p' output)"

echo "--- the fix passes"
sed -i -e '/client\.put(/{r fix.rs' -e 'd}' src/lib.rs
bash test.sh

# Tested here, because the workspace is not built with --cfg tokio_unstable.
echo "--- tokio::select! is deterministic"
cp "$root/sim/harness/examples/tests/tutorial/select.rs" tests/
bash -c "$(cat test.sh) --test select"
rm tests/select.rs
