#!/usr/bin/env bash
# Measures the latency of puts at a fixed rate during membership changes, for detcd and etcd 3.7.1 in turn, and prints a
# Markdown table.
#
#   members.sh LOAD PEER ETCDCTL DETCD
#
# LOAD is the example of that name. PEER and ETCDCTL are built from server/tests/compat/go. Environment variables, with their
# defaults:
#   RATE=1000          puts per second, by 64 clients of a member that stays in the cluster
#   KEYS=1000000       keys written beforehand, of 32 bytes with 256-byte values
#   SECONDS_EACH=15    measured seconds of each row; the change begins after two of them
#   SERVERS="detcd etcd"
#   DIR=.              parent of the data directories; not tmpfs, because puts must wait for a disk
set -euo pipefail

[ $# = 4 ] || { sed -n '2,/^set/p' "$0" | sed '$d; s/^# \{0,1\}//' >&2; exit 2; }
load=$1 peer=$2 etcdctl=$3 detcd=$4
rate=${RATE:-1000} keys=${KEYS:-1000000} seconds=${SECONDS_EACH:-15}
scratch_parent=${DIR:-.}
source "$(dirname "$0")/../../tests/compat/lib.sh"
[ "$(stat -f -c %T "$scratch")" != tmpfs ] || { echo "$scratch_parent is not on a disk" >&2; exit 2; }

client_url() { echo "http://127.0.0.1:$((24790 + $1))"; }
peer_url() { echo "http://127.0.0.1:$((24890 + $1))"; }
ctl() { "$etcdctl" --endpoints="$(client_url "$1")" --command-timeout=30s "${@:2}"; }
field() { ctl "$1" endpoint status -w fields | sed -n "s/^\"$2\" : //p"; }
hex_id() { printf '%x' "$(field "$1" MemberID)"; }

# start SERVER NUMBER STATE CLUSTER
start() {
    local program=$detcd
    [ "$1" != etcd ] || program=$peer
    launch_member "m$2" "$program" "m$2" "$(client_url "$2")" "$(peer_url "$2")" --initial-advertise-peer-urls "$(peer_url "$2")" \
        --initial-cluster-state "$3" --initial-cluster "$4" --quota-backend-bytes 8589934592
}
await() { local tries; for ((tries = 0; tries < 600; tries++)); do "$@" && return; sleep 0.1; done; echo "never: $*"; return 1; }

# during SERVER WHAT COMMAND..: a row of puts at the member that stays, while the command runs.
during() {
    local server=$1 what=$2 answer
    "$load" --json --label "$server" --endpoints "$(client_url "$stays")" --clients 64 --connections 8 --keys "$keys" \
        --rate "$rate" --warmup 1 --seconds "$seconds" put >"$scratch/row" &
    local measuring=$!
    sleep 3
    "${@:3}" >"$scratch/said" 2>&1 || { cat "$scratch/said" >&2; exit 1; }
    wait "$measuring" || true
    answer=$(cat "$scratch/row")
    figure() { sed -E "s/.*\"$1\":([0-9.]*).*/\1/" <<<"$answer"; }
    printf '| %s | %s | %s | %s | %s | %s |\n' "$what" "$server" "$(figure p50_ms)" "$(figure p99_ms)" "$(figure max_ms)" "$(figure errors)"
}

has_caught_up() { ctl "$stays" member promote "$joined"; }
a_member_joins() {
    ctl "$stays" member add m3 --learner --peer-urls="$(peer_url 3)"
    joined=$(ctl "$stays" member list | sed -n 's/^\([0-9a-f]*\), unstarted.*/\1/p')
    start "$1" 3 existing "$cluster,m3=$(peer_url 3)"
    await has_caught_up
}
moves_leadership() { ctl "$leader" move-leader "$(hex_id "$follower")"; }
removes() { ctl "$stays" member remove "$(hex_id "$1")"; }

round() {
    local server=$1 place
    rm -rf "$scratch"/m*
    cluster="m0=$(peer_url 0),m1=$(peer_url 1),m2=$(peer_url 2)"
    for place in 0 1 2; do start "$server" "$place" new "$cluster"; done
    for place in 0 1 2; do await_ready "m$place" >&2; done
    roles
    "$load" --endpoints "$(client_url "$leader")" --clients 64 --keys "$keys" fill >&2
    during "$server" quiet true
    during "$server" "a learner joins and is promoted" a_member_joins "$server"
    during "$server" "leadership is handed over" moves_leadership
    roles
    during "$server" "a follower is removed" removes "$follower"
    during "$server" "the leader is removed" removes "$leader"
    kill_all
}

# Who leads, and of the others who stays to the end and who does not.
roles() {
    local id place others=()
    id=$(field 0 Leader)
    for place in 0 1 2; do
        if [ "$(field "$place" MemberID)" = "$id" ]; then leader=$place; else others+=("$place"); fi
    done
    stays=${others[0]} follower=${others[1]}
}

printf '| puts while | server | p50 ms | p99 ms | longest ms | errors |\n| --- | --- | ---: | ---: | ---: | ---: |\n'
for server in ${SERVERS:-detcd etcd}; do round "$server"; done
