# shellcheck shell=bash

# skip REASON: ends the script as a skipped check of .ci/lib.sh.
skip() {
  echo "SKIPPED: $1" >&2
  echo "$1" >>"${CI_SKIP_FILE:-/dev/null}"
  exit 77
}

# skip_without PROGRAM..
skip_without() {
  local program
  for program; do command -v "$program" >/dev/null || skip "$program is not installed"; done
}

# Debian leaves these out of an ordinary user's path.
PATH+=:/usr/sbin:/sbin
