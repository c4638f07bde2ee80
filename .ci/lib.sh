# shellcheck shell=bash
# Runs checks and reports their results, for .ci/run and .ci/nightly.
#
# A check is a command. It passes with exit status 0, is skipped with status 77, and otherwise fails and ends the run. It gives
# the reason for a skip by appending a line to $CI_SKIP_FILE. A check that does so and exits with 0 is reported as partial.
# If it fails, the summary shows those lines too.

work=$(mktemp -d)
# A nested run adds to the summary of the outermost one.
export CI_RESULTS=${CI_RESULTS:-$work/results}
: >>"$CI_RESULTS"
# The process IDs of the jobs that have not been joined.
unjoined=() step=prepare

# record KIND TEXT: takes a lock, because Bash writes each line separately and checks run concurrently.
record() { { flock 9; printf '%-8s %s\n' "$1" "$2" >&9; } 9>>"$CI_RESULTS"; }

# skip_part REASON
skip_part() {
  echo "SKIPPED: $1"
  echo "$1" >>"${CI_SKIP_FILE:-/dev/null}"
}

# skip REASON: ends the current check.
skip() {
  skip_part "$1"
  exit 77
}

# check LABEL COMMAND..
check() {
  local label=$1 began=$SECONDS status reasons
  local -x CI_SKIP_FILE
  CI_SKIP_FILE=$(mktemp -p "$work")
  printf '\n=== %s (at %d s)\n' "$label" "$SECONDS"
  # Not `COMMAND || ..`, which would disable `set -e` inside a function.
  set +e
  (set -e; "${@:2}")
  status=$?
  set -e
  label="$step: $label ($((SECONDS - began)) s)" reasons=$(sed 's/^/           - /' "$CI_SKIP_FILE")
  case $status:$reasons in
    0:) record passed "$label" ;;
    0:*) record partial "$label, without:"$'\n'"$reasons" ;;
    # Without a reason, 77 is some program's error code, such as curl's for an unreadable CA file.
    77:?*) record skipped "$label"$'\n'"$reasons" ;;
    *) record FAILED "$label${reasons:+$'\n'}$reasons"; exit 1 ;;
  esac
}

# spawn COMMAND..: runs a command in the background, and holds back its output until it is joined.
spawn() {
  # Its own process group lets `finish` stop the job together with its children.
  set -m
  (
    exec </dev/null >"$work/$BASHPID.log" 2>&1
    set +m
    "$@"
  ) &
  set +m
  unjoined+=($!)
}

# join_jobs [KEEP]: waits for all jobs but the first KEEP, and prints their output. Ends the run if one has failed.
join_jobs() {
  local keep=${1:-0} pid status=0
  for pid in "${unjoined[@]:keep}"; do
    wait "$pid" || status=1
    cat "$work/$pid.log"
  done
  unjoined=("${unjoined[@]:0:keep}")
  [ "$status" = 0 ] || exit 1
}

# concurrently FUNCTION: runs a function that spawns checks, and joins them.
concurrently() {
  local keep=${#unjoined[@]}
  "$1"
  join_jobs "$keep"
}

# at_low_priority COMMAND..: for `spawn`. The job then uses only the CPU time that the foreground leaves.
at_low_priority() {
  renice -n 19 -p "$BASHPID" >/dev/null
  "$@"
}

# run_step NAME
run_step() {
  local step=$1 began=$SECONDS
  "step_$1"
  record step "$1: $((SECONDS - began)) s"
}

# require_steps NAME..: rejects an unknown step before any work is done.
require_steps() {
  local name
  for name; do
    declare -F "step_$name" >/dev/null && continue
    echo "unknown step: $name; the steps are: $(compgen -A function step_ | sed 's/^step_//' | xargs)" >&2
    exit 2
  done
}

print_summary() {
  local kind counts=""
  printf '\n=== Summary\n'
  for kind in step passed partial skipped FAILED; do
    # The lines that give reasons are indented, and belong to the result above them.
    awk -v kind="$kind" '/^[^ ]/ { shown = $1 == kind } shown' "$CI_RESULTS"
    [ "$kind" = step ] || counts+="${counts:+, }$(grep -c "^$kind" "$CI_RESULTS") ${kind,,}"
  done
  printf '\n%s in %d s: %s\n' "$1" "$SECONDS" "$counts"
}

finish() {
  local status=$? pid
  set +e
  for pid in "${unjoined[@]}"; do
    kill -- "-$pid" 2>/dev/null
    wait "$pid"
    cat "$work/$pid.log"
  done
  if [ "$CI_RESULTS" = "$work/results" ] && [ -s "$CI_RESULTS" ]; then
    if [ "$status" = 0 ]; then print_summary Succeeded; else print_summary FAILED; fi
  fi
  rm -rf "$work"
}
trap finish EXIT
trap 'exit 1' INT TERM

# install_tool NAME VERSION: the tool runs only a few times, so an unoptimized build is faster overall.
install_tool() {
  CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 CARGO_PROFILE_RELEASE_OPT_LEVEL=0 \
    cargo install "$1" --version "$2" --locked --force
}

# build_release COMMIT: a debug build, in releases/COMMIT of the target directory.
build_release() {
  local tree=${CARGO_TARGET_DIR:-target}/releases/$1
  mkdir -p "$tree"
  git archive "$1" | tar -x -C "$tree"
  env -C "$tree" CARGO_TARGET_DIR=target cargo build --locked --bin detcd
}

# with_conda DIR PACKAGE.. -- COMMAND..: runs a command with programs from conda-forge, which Debian lacks and which take
# minutes to build. Skips the check if they cannot be installed.
with_conda() {
  local dir=$1 packages=()
  while shift; [ "$1" != -- ]; do packages+=("$1"); done
  if [ ! -d "$dir" ]; then
    command -v micromamba >/dev/null || skip "micromamba is not installed"
    micromamba create -y -q -p "$dir" -c conda-forge --override-channels "${packages[@]}" >/dev/null ||
      { rm -rf "$dir"; skip "cannot install ${packages[*]} from conda-forge"; }
  fi
  PATH="$dir/bin:$PATH" "${@:2}"
}
