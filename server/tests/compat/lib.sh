# shellcheck shell=bash
# The member launcher and the assertions of the shell suites and benchmarks.
#
# Sourcing this file creates the directory $scratch, under $scratch_parent if that is set. When the script exits, its background
# processes are killed and the directory is removed.
#
# Each process has an ID that the caller chooses. Its log is $scratch/ID.log, and a member's data directory is $scratch/ID.

scratch=$(realpath "$(mktemp -d "${scratch_parent:-${TMPDIR:-/tmp}}/detcd.XXXXXX")")
declare -A pids=()
passed=0 failed=0

kill_all() {
  local id
  for id in "${!pids[@]}"; do stop "$id" KILL; done
}

clean_up() {
  kill_all
  jobs -p | xargs -r kill 2>/dev/null || true
  rm -rf "$scratch"
}
trap clean_up EXIT
trap 'exit 1' INT TERM

# require_programs PATH..
require_programs() {
  local program
  for program; do
    [ -x "$program" ] || { echo "$program is not executable" >&2; exit 2; }
  done
}

# launch ID COMMAND..: runs a command in the background.
launch() {
  # Truncated before the fork, so that await_ready cannot read the log of an earlier start.
  : >"$scratch/$1.log"
  "${@:2}" >>"$scratch/$1.log" 2>&1 &
  pids[$1]=$!
}

# launch_member ID PROGRAM NAME CLIENT_URL PEER_URL [FLAG..]: PROGRAM is detcd, etcd or go/peer.
launch_member() {
  launch "$1" "$2" --name "$3" --data-dir "$scratch/$1" --listen-client-urls "$4" --advertise-client-urls "$4" \
    --listen-peer-urls "$5" "${@:6}"
}

# launch_single ID PROGRAM NAME CLIENT_URL PEER_URL [FLAG..]: a member that bootstraps a cluster of one.
launch_single() { launch_member "${@:1:5}" --initial-cluster "$3=$5" --initial-advertise-peer-urls "$5" "${@:6}"; }

# start_cluster PREFIX PROGRAM SIZE FIRST_PORT [FLAG..]: starts members with the IDs PREFIX0, PREFIX1.. and the names m0, m1..,
# on two ports each, and waits until they serve. Sets $endpoints. $client_scheme and $peer_scheme default to http.
start_cluster() {
  local i client_urls=() peer_urls=() cluster=""
  for ((i = 0; i < $3; i++)); do
    client_urls+=("${client_scheme:-http}://127.0.0.1:$(($4 + 2 * i))")
    peer_urls+=("${peer_scheme:-http}://127.0.0.1:$(($4 + 2 * i + 1))")
    cluster+="${cluster:+,}m$i=${peer_urls[i]}"
  done
  for i in "${!peer_urls[@]}"; do
    launch_member "$1$i" "$2" "m$i" "${client_urls[i]}" "${peer_urls[i]}" --initial-cluster "$cluster" \
      --initial-advertise-peer-urls "${peer_urls[i]}" "${@:5}"
  done
  for i in "${!peer_urls[@]}"; do await_ready "$1$i" || return 1; done
  # shellcheck disable=SC2034
  endpoints=$(IFS=,; echo "${client_urls[*]}")
}

is_running() { kill -0 "${pids[$1]}" 2>/dev/null; }

# await_start ID COMMAND..: polls until the command succeeds. Fails if the process exits first, or after 30 seconds.
await_start() {
  local deadline=$((SECONDS + 30))
  until "${@:2}" >/dev/null 2>&1; do
    if ! is_running "$1" || [ "$SECONDS" -gt "$deadline" ]; then
      echo "$1 did not start:"
      tail -n 20 "$scratch/$1.log"
      return 1
    fi
    sleep "${poll_secs:-0.05}"
  done
}

# await_ready ID: waits until the process reports that it serves clients. go/peer and the echo example print their own line.
await_ready() { await_start "$1" grep -E 'ready to serve client requests|^ready' "$scratch/$1.log"; }

# await_exit ID: returns the exit status of the process.
await_exit() {
  local pid=${pids[$1]}
  unset "pids[$1]"
  wait "$pid" 2>/dev/null
}

# stop ID [SIGNAL]: signals the process and waits for it. Kills it and fails if it outlives $stop_secs, by default 60.
stop() {
  local deadline=$((SECONDS + ${stop_secs:-60})) status=0
  kill "-${2:-TERM}" "${pids[$1]}" || true
  while is_running "$1" && [ "$SECONDS" -le "$deadline" ]; do sleep 0.02; done
  if kill -KILL "${pids[$1]}"; then
    echo "$1 did not stop within ${stop_secs:-60} seconds"
    status=1
  fi
  await_exit "$1" || true
  return "$status"
} 2>/dev/null

# make_ca DIR: writes ca.crt and ca.key.
make_ca() {
  mkdir -p "$1"
  openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=etcd-ca -keyout "$1/ca.key" -out "$1/ca.crt" 2>/dev/null
}

# make_certificate DIR NAME SUBJECT_ALT_NAMES EXTENDED_KEY_USAGE NEWKEY_ARGUMENT..: writes NAME.crt and NAME.key, signed by DIR's CA.
make_certificate() {
  openssl req -newkey "${@:5}" -nodes -subj "/CN=$2" -keyout "$1/$2.key" -out "$1/$2.csr" &&
    openssl x509 -req -in "$1/$2.csr" -CA "$1/ca.crt" -CAkey "$1/ca.key" -CAcreateserial -days 2 -out "$1/$2.crt" \
      -extfile <(printf 'subjectAltName=%s\nextendedKeyUsage=%s\n' "$3" "$4")
} 2>/dev/null

ok() {
  passed=$((passed + 1))
  echo "ok     $1"
}

# not_ok CHECK EXPECTED FOUND
not_ok() {
  failed=$((failed + 1))
  printf 'FAILED %s\n  expected: %s\n  found:    %s\n' "$1" "${2:0:4000}" "${3:0:4000}"
}

# is CHECK EXPECTED FOUND
is() {
  if [ "$2" = "$3" ]; then ok "$1"; return; fi
  not_ok "$@"
  [[ $2 != *$'\n'* ]] || diff <(echo "$2") <(echo "$3") | cut -c 1-400 | head -n 20
}

# like CHECK PATTERN FOUND: a line of FOUND matches the extended regular expression.
like() { if grep -qE "$2" <<<"$3"; then ok "$1"; else not_ok "$@"; fi; }

# succeeds CHECK COMMAND..
succeeds() { if "${@:2}"; then ok "$1"; else not_ok "$1" "exit status 0" "exit status $?"; fi; }

# skip_part REASON: reports a check that this machine cannot run. .ci/run lists it in its summary.
skip_part() {
  echo "SKIPPED: $1"
  echo "$1" >>"${CI_SKIP_FILE:-/dev/null}"
}

# The last command of a suite that uses the assertions.
report() {
  echo "$passed passed, $failed failed"
  [ "$failed" = 0 ]
}
