#!/usr/bin/env bash
# Grows a cluster from one member to five and shrinks it to three, using etcdctl and the settings that it prints, while a client
# writes. Every acknowledged key must be on every member at the end. It then loses two of the three members and rebuilds the
# cluster from the survivor (docs/disaster-recovery.md#quorum-loss).
#
#   run.sh ETCDCTL DETCD [PORT]
#
# ETCDCTL is etcdctl 3.7. Each member uses ten ports, from PORT (14690) on.
set -u

[ $# -ge 2 ] || { echo "usage: $0 ETCDCTL DETCD [PORT]" >&2; exit 2; }
etcdctl=$1 detcd=$2 port=${3:-14690}
source "$(dirname "$0")/../lib.sh"
require_programs "$etcdctl" "$detcd"

# The members that clients connect to.
members=()

client_url() { echo "http://127.0.0.1:$((port + 10 * ${1#m}))"; }
peer_url() { echo "http://127.0.0.1:$((port + 10 * ${1#m} + ${2:-1}))"; }
endpoints() { local name urls=""; for name in "${members[@]}"; do urls+="${urls:+,}$(client_url "$name")"; done; echo "$urls"; }
ctl() { timeout 20 "$etcdctl" --endpoints="$(endpoints)" "$@" 2>&1; }
# of NAME COMMAND..: asks this member alone.
of() { timeout 20 "$etcdctl" --endpoints="$(client_url "$1")" "${@:2}" 2>&1; }
id_of() { ctl member list | sed -n "s/^\([0-9a-f]*\), [a-z]*, $1, .*/\1/p"; }
leads() {
    local fields
    fields=$(of "$1" endpoint status -w fields)
    [ "$(sed -n 's/^"MemberID" : //p' <<<"$fields")" = "$(sed -n 's/^"Leader" : //p' <<<"$fields")" ]
}
# Members may be between two leaders.
leader() {
    local name tries
    for ((tries = 0; tries < 50; tries++)); do
        for name in "${members[@]}"; do leads "$name" && echo "$name" && return; done
        sleep 0.1
    done
}

# await SECONDS COMMAND..: until it succeeds.
await() {
    local end=$((SECONDS + $1))
    while [ $SECONDS -lt $end ]; do
        "${@:2}" >/dev/null 2>&1 && return
        sleep 0.1
    done
    return 1
}
is_healthy() { of "$1" --command-timeout=1s endpoint status && of "$1" --command-timeout=1s get x --consistency=s; }
has_ended() { ! is_running "$1"; }

# The offset of a member's peer port, if it is not 1.
declare -A peer_port=()
# start NAME FLAG..: the member also reads the ETCD_* variables that `join` exports.
start() {
    launch_member "$1" "$detcd" "$1" "$(client_url "$1")" "$(peer_url "$1" "${peer_port[$1]:-1}")" "${@:2}"
    await_start "$1" is_healthy "$1" && is_running "$1"
}

# add NAME FLAG..: the new member, and the environment that etcdctl prints for it.
add() {
    local told tries
    # Members that have just started may not be heard yet.
    for ((tries = 0; tries < 100; tries++)); do
        told=$(ctl member add "$1" --peer-urls="$(peer_url "$1")" "${@:2}")
        grep -q "unhealthy cluster" <<<"$told" || break
        sleep 0.1
    done
    like "$1 is added" "^Member +[0-9a-f]+ added" "$told"
    sed -n 's/^ETCD_\([A-Z_]*\)="\(.*\)"$/ETCD_\1=\2/p' <<<"$told" | grep -v ETCD_NAME >"$scratch/$1.env"
}
join() {
    local settings
    mapfile -t settings <"$scratch/$1.env"
    (export "${settings[@]?}" && exec true) || return 1
    export "${settings[@]?}"
    succeeds "$1 joins" start "$1"
    unset "${settings[@]%%=*}"
    members+=("$1")
}
leaves() { local kept=() name; for name in "${members[@]}"; do [ "$name" = "$1" ] || kept+=("$name"); done; members=("${kept[@]}"); }
removed() {
    local told tries id
    id=$(id_of "$1")
    for ((tries = 0; tries < 100; tries++)); do
        told=$(ctl member remove "$id")
        grep -q "unhealthy cluster" <<<"$told" || break
        sleep 0.1
    done
    like "$1 is removed" "removed from cluster" "$told"
    leaves "$1"
}

members=(m0)
start m0 --initial-cluster "m0=$(peer_url m0)" --initial-advertise-peer-urls "$(peer_url m0)" || exit 1
tell_clients() { endpoints >"$scratch/endpoints.tmp"; mv "$scratch/endpoints.tmp" "$scratch/endpoints"; }
tell_clients
# One key after the other, each noted once it is acknowledged.
(
    number=0
    while :; do
        number=$((number + 1))
        timeout 10 "$etcdctl" --endpoints="$(cat "$scratch/endpoints")" --command-timeout=3s put "load/$number" x \
            >/dev/null 2>&1 && echo "load/$number" >>"$scratch/acknowledged"
    done
) &
writer=$!

for name in m1 m2; do
    add "$name"
    join "$name"
    tell_clients
done
is "three members vote" 3 "$(ctl member list | grep -c "started.*false\$")"

add m3 --learner
like "a learner that never started cannot be promoted" "in sync with leader" "$(ctl member promote "$(ctl member list | sed -n 's/^\([0-9a-f]*\), unstarted.*/\1/p')")"
join m3
like "a learner answers no put" "rpc not supported for learner" "$(of m3 put a b)"
first=$(head -n 1 "$scratch/acknowledged")
like "a learner reads what it has" "^$first\$" "$(of m3 get "$first" --consistency=s)"
succeeds "the learner is promoted" await 30 ctl member promote "$(id_of m3)"
add m4
join m4
tell_clients
is "five members vote" 5 "$(ctl member list | grep -c "started.*false\$")"

target="m3"
[ "$(leader)" != m3 ] || target="m4"
like "leadership moves" "Leadership transferred" "$(of "$(leader)" move-leader "$(id_of "$target")")"
is "to whom it was sent" "$target" "$(leader)"

# A machine is lost, and another takes its place.
stop m1 KILL
rm -rf "$scratch/m1"
everybody=$(for name in "${members[@]}"; do printf '%s=%s,' "$name" "$(peer_url "$name")"; done)
like "an empty directory under an old name is refused" "has already been bootstrapped.*remove the member and add it again" \
    "$(start m1 --initial-cluster "${everybody%,}" --initial-cluster-state existing --initial-advertise-peer-urls "$(peer_url m1)")"
rm -rf "$scratch/m1"
removed m1
tell_clients
add m1
join m1
tell_clients

# It moves to another port.
id=$(id_of m1)
stop m1
peer_port[m1]=2
like "a peer URL is changed" "updated in cluster" "$(ctl member update "$id" --peer-urls="$(peer_url m1 2)")"
succeeds "a member restarts at its new URL" start m1

for name in "${members[@]}"; do
    stop "$name"
    start "$name" || not_ok "$name starts again" "it serves" "it does not"
done
ok "each member was started again"

for round in 1 2; do
    name=$(leader)
    # The one that is asked may be the one that goes.
    removed "$name"
    tell_clients
    await 30 has_ended "$name"
    await_exit "$name"
    is "round $round: a removed leader ends by itself, in order" 0 $?
    like "and says why" "the member has been permanently removed from the cluster" "$(tail -n 20 "$scratch/$name.log")"
done
timeout 20 "$detcd" --name "$name" --data-dir "$scratch/$name" --listen-client-urls "$(client_url "$name")" \
    --advertise-client-urls "$(client_url "$name")" --listen-peer-urls "$(peer_url "$name")" >"$scratch/again" 2>&1
like "its directory is of no use any more" "removed" "$(tail -n 5 "$scratch/again")"
is "three are left" 3 "$(ctl member list | grep -c started)"

kill "$writer" && wait "$writer" 2>/dev/null
count=$(sort -u "$scratch/acknowledged" | wc -l)
has_all() {
    # A linearizable read: it has all that was acknowledged.
    of "$1" get load/ --prefix --keys-only | grep . | sort >"$scratch/keys"
    is "$1 has all of $count acknowledged keys" "" "$(sort "$scratch/acknowledged" | comm -23 - "$scratch/keys" | head -n 5)"
}
have_the_same_history() {
    is "all members have the same history" 1 "$(ctl endpoint hashkv | sed 's/.*, //' | sort -u | wc -l)"
}
for name in "${members[@]}"; do has_all "$name"; done
succeeds "at least 100 puts were acknowledged ($count)" test "$count" -ge 100
have_the_same_history

survivor=${members[0]} lost=("${members[@]:1}")
for name in "${members[@]}"; do stop "$name" KILL; done
members=("$survivor")
succeeds "$survivor starts as a cluster of one" start "$survivor" --force-new-cluster
is "it is the only member" 1 "$(ctl member list | wc -l)"
has_all "$survivor"
like "whoever watched is told to begin anew" "required revision has been compacted" "$(of "$survivor" watch load/ --prefix --rev=2)"
stop "$survivor"
start "$survivor" || not_ok "$survivor starts again" "it serves" "it does not"
for name in "${lost[@]}"; do
    mv "$scratch/$name" "$scratch/$name.lost"
    unset "peer_port[$name]"
    add "$name"
    join "$name"
done
is "three members vote again" 3 "$(ctl member list | grep -c "started.*false\$")"
for name in "${members[@]}"; do has_all "$name"; done
have_the_same_history

report
