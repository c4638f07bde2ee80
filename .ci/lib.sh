# shellcheck shell=bash
# Runs checks and reports their results, for .ci/run and the scripts that it calls.
#
# A check is a command. It passes with exit status 0, is skipped with status 77, and otherwise fails its task. It gives the
# reason for a skip by appending a line to $CI_SKIP_FILE. A check that does so and exits with 0 is reported as partial.
# If it fails, the summary shows those lines too.

work=$(mktemp -d)
mkdir "$work/jobs"
: >"$work/results"
# The process IDs of this shell's jobs that have not been joined.
unjoined=() task=prepare outcome=""
# The last run: its sizes, its summary, and one file in pending/ for each task that has not passed.
state=$PWD/target/ci

# record KIND TEXT: takes a lock, because Bash writes each line separately and checks run concurrently.
record() { { flock 9; printf '%-8s %s\n' "$1" "$2" >&9; } 9>>"$work/results"; }

# fail TEXT
fail() {
  record FAILED "$task: $1"
  touch "$work/$task.failed"
  echo "FAILED $task: $1"
}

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

# measure PHASE LABEL COMMAND..
measure() {
  local phase=$1 label=$2 status reasons times wall_secs user_secs system_secs TIMEFORMAT='%0R %0U %0S'
  local -x CI_SKIP_FILE
  CI_SKIP_FILE=$(mktemp -p "$work") times=$(mktemp -p "$work")
  printf '\n=== %s: %s (at %d s)\n' "$task" "$label" "$SECONDS"
  # Not `COMMAND || ..`, which would disable `set -e` inside a function.
  set +e
  { time { (set -e; "${@:3}" 2>&8 8>&-); }; } 8>&2 2>"$times"
  status=$?
  set -e
  read -r wall_secs user_secs system_secs < <(tail -n 1 "$times")
  record time "$phase $wall_secs $((user_secs + system_secs))"
  label+=" ($wall_secs s, CPU $((user_secs + system_secs)) s)" reasons=$(sed 's/^/           - /' "$CI_SKIP_FILE")
  case $status:$reasons in
    0:) record passed "$task: $label" ;;
    0:*) record partial "$task: $label, without:"$'\n'"$reasons" ;;
    # Without a reason, 77 is some program's error code, such as curl's for an unreadable CA file.
    77:?*) record skipped "$task: $label"$'\n'"$reasons" ;;
    *)
      fail "$label${reasons:+$'\n'}$reasons"
      [ "$phase" = running ] || exit 1
      ;;
  esac
}

# Each takes LABEL COMMAND... A task continues after a failed check, but not after a failed installation or build.
installing() { measure installing "$@"; }
building() { measure building "$@"; }
check() { measure running "$@"; }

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
  touch "$work/jobs/$!"
}

# join_jobs: waits for this shell's jobs, and prints their output. Fails if one did.
join_jobs() {
  local pid status=0
  for pid in "${unjoined[@]}"; do
    wait "$pid" || status=1
    cat "$work/$pid.log"
    rm "$work/jobs/$pid" "$work/$pid.log"
  done
  unjoined=()
  return "$status"
}

# concurrently FUNCTION: runs a function that spawns checks, and joins them.
concurrently() {
  local unjoined=()
  "$1"
  join_jobs
}

print_summary() {
  local kind counts=""
  printf '\n=== Summary\n'
  for kind in task passed partial skipped blocked FAILED; do
    # The lines that give reasons are indented, and belong to the result above them.
    awk -v kind="$kind" '/^[^ ]/ { shown = $1 == kind } shown' "$work/results"
    [ "$kind" = task ] || counts+="${counts:+, }$(grep -c "^$kind" "$work/results") ${kind,,}"
  done
  echo
  # Concurrent checks each count in full.
  for kind in installing building running; do
    awk -v phase="$kind" '$1 == "time" && $2 == phase { wall += $3; cpu += $4 }
      END { printf "time     %s: %d s, CPU %d s\n", phase, wall, cpu }' "$work/results"
  done
  printf '\n%s in %d s: %s\n' "$1" "$SECONDS" "$counts"
}

finish() {
  local status=$? job
  set +e
  for job in "$work"/jobs/*; do kill -- "-${job##*/}" 2>/dev/null; done
  wait
  cat "$work"/*.log 2>/dev/null
  if [[ -s $work/results || -n $outcome ]]; then
    if [ "$status" = 0 ]; then print_summary Succeeded; else print_summary "${outcome:-FAILED}"; fi | tee "$state/summary"
    [ "$status" = 0 ] || echo "To repeat what failed or did not finish ($(cd "$state/pending" && echo *)): .ci/run --failed"
  fi
  rm -rf "$work"
}
trap finish EXIT
trap 'outcome=INTERRUPTED; exit 1' INT TERM
