#!/usr/bin/env bash
# Moves a history from etcd to detcd and back through snapshot files, which etcd's tools must also accept. After each move it
# compares revision hashes, keys, leases, users and the compaction revision.
#
#   run.sh BINARIES DETCD [PORT]
#
# BINARIES is a directory with etcdctl, etcdutl and peer (see ../go). Four ports from PORT (14590) on are used.
set -u

[ $# -ge 2 ] || { echo "usage: $0 BINARIES DETCD [PORT]" >&2; exit 2; }
binaries=$1 detcd=$2 port=${3:-14590}
source "$(dirname "$0")/../lib.sh"
require_programs "$binaries"/{etcdctl,etcdutl,peer} "$detcd"

# at PORT: selects the address of the servers that are started and queried next.
at() {
    endpoint=http://127.0.0.1:$1 peer_url=http://127.0.0.1:$(($1 + 1))
    founding=(--name m0 --initial-cluster "m0=$peer_url" --initial-advertise-peer-urls "$peer_url")
}
at "$port"

ctl() { timeout 60 "$binaries/etcdctl" --endpoints="$endpoint" "$@" 2>&1; }
utl() { timeout 60 "$binaries/etcdutl" "$@" 2>/dev/null; }

# start PROGRAM DIR: the directory is in $scratch, and need not exist. Sets $server to the member's ID.
start() {
    server=${2#"$scratch/"}
    launch_single "$server" "$1" m0 "$endpoint" "$peer_url"
    await_start "$server" ctl --command-timeout=1s endpoint health || exit 1
}
start_etcd() { start "$binaries/peer" "$1"; }
start_detcd() { start "$detcd" "$1"; }
stop_server() { stop "$server" || exit 1; }

revision() { ctl get absent -w json | sed 's/.*"revision":\([0-9]*\).*/\1/'; }
# The hash of each of so many revisions up to the newest: of each one line.
hashes() {
    local newest at
    newest=$1
    for ((at = newest - $2 + 1; at <= newest; at++)); do ctl endpoint hashkv --rev "$at" | cut -d, -f 2-; done
}
# All that clients see of the present and of one older revision, and every lease.
everything() {
    ctl get "" --from-key -w json | sed 's/"header":{[^}]*},*//'
    ctl get "" --from-key --rev "$1" -w json | sed 's/"header":{[^}]*},*//'
    ctl lease list | sort
    # etcd tells the keys in no order.
    for lease in 123 7fffffffffffffff; do
        ctl lease timetolive "$lease" --keys | sed 's/remaining([0-9]*s)//' | tr ' []' '\n' | sort
    done
    ctl user list
    ctl user get alice
    ctl role get reader
}

# write FROM TO: puts, overwritten keys, transactions, deletes, and keys on leases.
write() {
    local n
    for ((n = $1; n <= $2; n++)); do
        ctl put "key/$((n % 17))" "value $n" >/dev/null
        case $((n % 10)) in
            3) ctl del "key/$((n % 7))" >/dev/null ;;
            5) ctl put "leased/$n" "$n" --lease=123 >/dev/null ;;
            7) printf '\n%s\n\n\n' "put txn/a $n
put txn/b $n" | ctl txn >/dev/null ;;
        esac
    done
}

# grant ID TTL: etcdctl has no flag for the id, the gateway has.
grant() { curl -sS --max-time 10 "$endpoint/v3/lease/grant" -d "{\"ID\":\"$1\",\"TTL\":\"$2\"}" >/dev/null; }

# Users and roles, for when they are to be asked for.
people() {
    local user
    ctl role add reader
    ctl role grant-permission reader read key/ key0
    ctl role grant-permission reader readwrite txn/a
    for user in alice:secret root:toor; do ctl user add "$user"; done
    ctl user add robot --no-password
    ctl user grant-role alice reader
    ctl user grant-role root root
} >/dev/null

# save FILE: with what etcdutl says of it.
save() {
    local status
    like "$1: etcdctl saves it" "Snapshot saved at" "$(ctl snapshot save "$scratch/$1.db")"
    is "$1: the size rule of a file with its checksum" 32 $(($(stat -c %s "$scratch/$1.db") % 512))
    status=$(utl snapshot status "$scratch/$1.db" -w json)
    like "$1: etcdutl finds every page in order, and the revision" "\"revision\":$(revision)," "$status"
    like "$1: etcdutl finds the version" '"version":"3.7.0"' "$status"
    is "$1: etcdutl counts the keys" "$(ctl get "" --from-key --count-only -w fields | sed -n 's/"Count" : //p')" \
        "$(sed -E 's/.*"totalKey":([0-9]*).*/\1/' <<<"$status")"
    # It opens a file to write in it.
    head -c -32 "$scratch/$1.db" >"$scratch/$1.copy"
    like "$1: etcdutl computes the hash that the server has" "\"hash\":$(ctl endpoint hashkv -w json | sed 's/.*"hash":\([0-9]*\).*/\1/')," \
        "$(utl hashkv "$scratch/$1.copy" -w json)"
}

# moved NAME START DIR: the server on the directory has what was told of the one before.
moved() {
    "$2" "$3"
    is "$1: revision" "$newest" "$(revision)"
    is "$1: hashes of 20 revisions" "$hashes" "$(hashes "$newest" 20)"
    is "$1: keys, history and leases" "$all" "$(everything "$((newest - 15))")"
    like "$1: what was compacted stays compacted" "required revision has been compacted" "$(ctl get a --rev "$((compacted - 1))")"
}
note() {
    newest=$(revision)
    hashes=$(hashes "$newest" 20)
    all=$(everything "$((newest - 15))")
}

restore() { "$detcd" restore "$@" "${founding[@]}" 2>&1; }

# A member goes on in a directory that etcd's programs left, and leaves what was there beside it.
taken_over() {
    cp -r "$scratch/etcd" "$scratch/taken"
    moved "the directory of an only member" start_detcd "$scratch/taken"
    stop_server
    is "what etcd had is kept" "db" "$(ls "$scratch/taken/member.etcd/snap")"
    start_detcd "$scratch/taken"
    is "and the next start goes on" "$newest" "$(revision)"
    stop_server
    utl snapshot restore "$scratch/etcd.db" --data-dir "$scratch/by-etcdutl" "${founding[@]}" >/dev/null
    moved "a directory that etcdutl restored" start_detcd "$scratch/by-etcdutl"
    stop_server
}

# The database of an etcd without a snapshot of it: whether it is all there is, is told by the log beside it.
beside_a_log() {
    like "the database of an etcd that was stopped in order" "^restored .*revision $newest," \
        "$(restore "$scratch/etcd/member/snap/db" --data-dir "$scratch/beside" --skip-hash-check)"
    cp -r "$scratch/etcd" "$scratch/behind"
    start_etcd "$scratch/behind"
    ctl put late write >/dev/null
    stop_server
    # As after a power failure, whenever this one would have written it.
    cp "$scratch/etcd/member/snap/db" "$scratch/behind/member/snap/db"
    refused "a database that lacks what its log has" "the WAL ends at index .* stop it with SIGTERM" \
        "$scratch/behind/member/snap/db" --skip-hash-check
}

from_etcd_to_detcd() {
    start_etcd "$scratch/etcd"
    grant 291 86400
    grant 9223372036854775807 90000
    people
    write 1 80
    compacted=40
    ctl compaction "$compacted" --physical >/dev/null
    write 81 90
    note
    save etcd
    stop_server
    taken_over
    beside_a_log
    like "etcd's file is restored" "revision $newest, compacted $compacted" "$(restore "$scratch/etcd.db" --data-dir "$scratch/detcd")"
    moved "etcd to detcd" start_detcd "$scratch/detcd"
}

from_detcd_to_both() {
    write 91 140
    compacted=$((newest - 10))
    ctl compaction "$compacted" --physical >/dev/null
    write 141 150
    note
    save detcd
    stop_server
    like "detcd's file is restored by etcdutl" "" \
        "$(utl snapshot restore "$scratch/detcd.db" --data-dir "$scratch/etcd-again" "${founding[@]}")"
    moved "detcd to etcd" start_etcd "$scratch/etcd-again"
    is "a restored etcd is written on" "OK" "$(ctl put after restore)"
    stop_server
    like "detcd's file is restored by detcd" "revision $newest, compacted $compacted" \
        "$(restore "$scratch/detcd.db" --data-dir "$scratch/detcd-again")"
    moved "detcd to detcd" start_detcd "$scratch/detcd-again"
    is "a restored detcd is written on" "OK" "$(ctl put after restore)"
    stop_server
    start_detcd "$scratch/detcd-again"
    is "and starts again" "$((newest + 1))" "$(revision)"
    stop_server
}

moved_on() {
    restore "$scratch/detcd.db" --data-dir "$scratch/bumped" --bump-revision 1000 --mark-compacted >/dev/null
    start_detcd "$scratch/bumped"
    is "--bump-revision moves the revision on" "$((newest + 1000))" "$(revision)"
    like "--mark-compacted compacts there" "required revision has been compacted" "$(ctl get a --rev "$newest")"
    ctl put a b >/dev/null
    stop_server
    start_detcd "$scratch/bumped"
    is "it is written on, and starts again" "$((newest + 1001))" "$(revision)"
    stop_server
}

# held NAME: to what was granted, by a password of before.
held() {
    is "$1: alice reads what she may" "1" "$(ETCDCTL_USER=alice:secret ctl get key/1 -w fields | grep -c '"Key"')"
    like "$1: and nothing else" "permission denied" "$(ETCDCTL_USER=alice:secret ctl get leased/5)"
    like "$1: by her password" "invalid user ID or password" "$(ETCDCTL_USER=alice:other ctl get key/1)"
    like "$1: nobody reads" "user name is empty" "$(ETCDCTL_USER='' ctl get key/1)"
}
protected() {
    start_detcd "$scratch/detcd-again"
    like "users are asked for from here on" "Authentication Enabled" "$(ctl auth enable)"
    export ETCDCTL_USER=root:toor
    held detcd
    like "a protected state is saved by root" "Snapshot saved at" "$(ctl snapshot save "$scratch/protected.db")"
    like "and by nobody else" "permission denied" "$(ETCDCTL_USER=alice:secret ctl snapshot save "$scratch/x.db")"
    stop_server
    utl snapshot restore "$scratch/protected.db" --data-dir "$scratch/etcd-protected" "${founding[@]}" >/dev/null
    start_etcd "$scratch/etcd-protected"
    held "detcd to etcd, protected"
    stop_server
    restore "$scratch/protected.db" --data-dir "$scratch/detcd-protected" >/dev/null
    start_detcd "$scratch/detcd-protected"
    held "detcd to detcd, protected"
    stop_server
    unset ETCDCTL_USER
}

# followed NAME START RESTORE START: what clients write to the first server after its backup was taken comes to the second.
followed() {
    local name=$1 from=$endpoint writer migrating source
    rm -rf "$scratch"/{first,second}
    "$2" "$scratch/first"
    grant 291 86400
    write 1 30
    save followed
    source=$server
    at $((port + 2))
    "${@:3:1}" "$scratch/followed.db" --data-dir "$scratch/second" >/dev/null
    "$4" "$scratch/second"
    (at "$port" && write 31 120 && ctl del key/ --prefix >/dev/null && ctl lease revoke 123 >/dev/null) &
    writer=$!
    "$detcd" migrate --from "$from" --to "$endpoint" >"$scratch/migrate" 2>&1 &
    migrating=$!
    wait "$writer"
    kill "$migrating"
    wait "$migrating"
    like "$name: it ends when both are equal" "both are equal at revision" "$(cat "$scratch/migrate")"
    newest=$(revision)
    hashes=$(hashes "$newest" 20)
    stop_server
    server=$source
    at "$port"
    is "$name: revision" "$(revision)" "$newest"
    is "$name: hashes of 20 revisions" "$(hashes "$newest" 20)" "$hashes"
    stop_server
}
restore_etcd() { utl snapshot restore "$@" "${founding[@]}"; }

# refused CLAIM PATTERN FILE: and no directory is left.
refused() {
    like "$1" "$2" "$(restore "$3" --data-dir "$scratch/refused" "${@:4}")"
    is "$1: nothing is written" "" "$(ls "$scratch/refused" 2>/dev/null)"
}
damaged_files() {
    local whole=$scratch/detcd.db bad=$scratch/bad.db
    : >"$bad"
    refused "an empty file" "bad.db: snapshot checksum not found in 0 bytes" "$bad"
    refused "an empty file, unchecked" "bad.db: page 0: file is truncated at 0 bytes" "$bad" --skip-hash-check
    head -c 20001 "$whole" >"$bad"
    refused "a file that was cut off" "bad.db: snapshot checksum not found in 20001 bytes" "$bad"
    refused "a file that was cut off, unchecked" "bad.db: page 4: file is truncated: [0-9]+ pages expected, 4 found" "$bad" --skip-hash-check
    cp "$whole" "$bad"
    utl hashkv "$bad" >/dev/null
    refused "a file that etcdutl has rewritten" "expected sha256 .*etcdutl hashkv.*--skip-hash-check" "$bad"
    like "and as it is it is taken" "^restored" "$(restore "$bad" --data-dir "$scratch/rewritten" --skip-hash-check)"
    cp "$whole" "$bad"
    printf '\377' | dd of="$bad" bs=1 seek=30000 conv=notrunc 2>/dev/null
    refused "a flipped byte" "expected sha256 [0-9a-f]{64}, got [0-9a-f]{64}: .*bad.db" "$bad"
    printf '\377' | dd of="$bad" bs=1 seek=28680 conv=notrunc 2>/dev/null
    refused "a damaged page, unchecked" "bad.db: page 7: expected a leaf or branch page" "$bad" --skip-hash-check
    truncate -s 10G "$bad.zeros"
    refused "10 GB of zeros" "page 0: magic number ed0cdaed expected, 00000000 found" "$bad.zeros" --skip-hash-check
    rm "$bad.zeros"
    mkdir "$scratch/full" && touch "$scratch/full/x"
    like "a directory that is not empty" "full is not empty" "$(restore "$whole" --data-dir "$scratch/full")"
    refused "no file" "No such file" "$scratch/absent.db"
}

from_etcd_to_detcd
from_detcd_to_both
moved_on
protected
followed "etcd followed by detcd" start_etcd restore start_detcd
followed "detcd followed by etcd" start_detcd restore_etcd start_etcd
damaged_files

report
