#!/usr/bin/env bash
# How long puts at a fixed rate take while members come and go: of detcd and of a real etcd 3.7.1, one after the other, on one
# machine and one disk. Prints a markdown table.
#
#   members.sh LOAD PEER ETCDCTL DETCD
#
# LOAD is the release build of the example, PEER and ETCDCTL are programs of server/tests/compat/go, DETCD is the release build of
# the server. The environment changes the rest:
#   RATE=1000          puts a second, by 64 clients of one member that stays
#   KEYS=1000000       keys of 32 bytes with values of 256 that are there before
#   SECONDS_EACH=15    measured seconds of each row; what it is about begins after two of them
#   SERVERS="detcd etcd"
#   DIR=.              where data directories are made: a real disk, never tmpfs, since every put waits for it
set -euo pipefail

[ $# = 4 ] || { sed -n '2,/^set/p' "$0" | sed '$d; s/^# \{0,1\}//' >&2; exit 2; }
load=$1 peer=$2 etcdctl=$3 detcd=$4
rate=${RATE:-1000} keys=${KEYS:-1000000} seconds=${SECONDS_EACH:-15}
work=$(mktemp -d "${DIR:-.}/members.XXXXXX")
[ "$(stat -f -c %T "$work")" != tmpfs ] || { echo "$work is not on a disk" >&2; rm -rf "$work"; exit 2; }
pids=()
trap 'kill -KILL "${pids[@]}" 2>/dev/null || true; wait; rm -rf "$work"' EXIT

client_url() { echo "http://127.0.0.1:$((24790 + $1))"; }
peer_url() { echo "http://127.0.0.1:$((24890 + $1))"; }
ctl() { "$etcdctl" --endpoints="$(client_url "$1")" --command-timeout=30s "${@:2}"; }
field() { ctl "$1" endpoint status -w fields | sed -n "s/^\"$2\" : //p"; }
hex_id() { printf '%x' "$(field "$1" MemberID)"; }

# start SERVER PLACE STATE CLUSTER: returns once it answers.
start() {
    local place=$2 flags=(--name "m$2" --data-dir "$work/m$2" --initial-cluster-state "$3" --initial-cluster "$4" --quota-backend-bytes 8589934592)
    case $1 in
        etcd) exec "$peer" "${flags[@]}" --client-url "$(client_url "$place")" --peer-url "$(peer_url "$place")" ;;
        detcd) exec "$detcd" "${flags[@]}" \
            --listen-client-urls "$(client_url "$place")" --advertise-client-urls "$(client_url "$place")" \
            --listen-peer-urls "$(peer_url "$place")" --initial-advertise-peer-urls "$(peer_url "$place")" ;;
    esac >"$work/m$place.log" 2>&1 &
    pids[place]=$!
}
is_up() { ctl "$1" --command-timeout=1s endpoint status >/dev/null 2>&1; }
await() { local tries; for ((tries = 0; tries < 600; tries++)); do "$@" && return; sleep 0.1; done; echo "never: $*"; return 1; }

# during SERVER WHAT COMMAND..: a row of puts at the member that stays, while the command runs.
during() {
    local server=$1 what=$2 answer
    "$load" --json --label "$server" --endpoints "$(client_url "$stays")" --clients 64 --connections 8 --keys "$keys" \
        --rate "$rate" --warmup 1 --seconds "$seconds" put >"$work/row" &
    local measuring=$!
    sleep 3
    "${@:3}" >"$work/said" 2>&1 || { cat "$work/said" >&2; exit 1; }
    wait "$measuring" || true
    answer=$(cat "$work/row")
    figure() { sed "s/.*\"$1\":\([0-9.]*\).*/\1/" <<<"$answer"; }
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
    rm -rf "$work"/m*
    cluster="m0=$(peer_url 0),m1=$(peer_url 1),m2=$(peer_url 2)"
    for place in 0 1 2; do start "$server" "$place" new "$cluster"; done
    for place in 0 1 2; do await is_up "$place"; done
    roles
    "$load" --endpoints "$(client_url "$leader")" --clients 64 --keys "$keys" fill >&2
    during "$server" quiet true
    during "$server" "a learner joins and is promoted" a_member_joins "$server"
    during "$server" "leadership is handed over" moves_leadership
    roles
    during "$server" "a follower is removed" removes "$follower"
    during "$server" "the leader is removed" removes "$leader"
    kill -KILL "${pids[@]}" 2>/dev/null || true
    wait "${pids[@]}" 2>/dev/null || true
    pids=()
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
