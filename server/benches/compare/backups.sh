#!/usr/bin/env bash
# What backups cost: how long one takes and how long puts wait meanwhile, of detcd and of a real etcd 3.7.1; and how long
# `detcd restore` and `etcdutl snapshot restore` take for the same file, in turn, and a member that starts from it. Prints markdown tables.
#
#   backups.sh LOAD PEER ETCDCTL ETCDUTL DETCD
#
# LOAD is the release build of the example, PEER, ETCDCTL and ETCDUTL are programs of server/tests/compat/go, DETCD is the release
# build of the server. The environment changes the rest:
#   RATE=1000          puts a second while a backup is taken, by 64 clients
#   KEYS=1000000       keys of 32 bytes with values of 256
#   SERVERS="detcd etcd"  whose backups are taken; the first one's is what members start from
#   ROUNDS=5           restores of each, in turn; the table has their medians
#   DIR=.              where directories are made: a real disk, never tmpfs
#   SAVE_DIR=          where etcdctl writes a backup: on the member's disk, puts wait for that, too
set -euo pipefail

[ $# = 5 ] || { sed -n '2,/^set/p' "$0" | sed '$d; s/^# \{0,1\}//' >&2; exit 2; }
load=$1 peer=$2 etcdctl=$3 etcdutl=$4 detcd=$5
SERVERS=${SERVERS:-detcd etcd}
rate=${RATE:-1000} keys=${KEYS:-1000000} rounds=${ROUNDS:-5}
work=$(mktemp -d "${DIR:-.}/backups.XXXXXX")
[ "$(stat -f -c %T "$work")" != tmpfs ] || { echo "$work is not on a disk" >&2; rm -rf "$work"; exit 2; }
saved=$(mktemp -d "${SAVE_DIR:-$work}/saved.XXXXXX") pid=""
trap '[ -z "$pid" ] || kill -KILL "$pid" 2>/dev/null || true; wait; rm -rf "$saved" "$work"' EXIT
url=http://127.0.0.1:25790 between=http://127.0.0.1:25791
ctl() { "$etcdctl" --endpoints="$url" --command-timeout=300s "$@"; }

start() {
    local flags=(--name m0 --data-dir "$work/$1" --initial-cluster "m0=$between" --quota-backend-bytes 8589934592) tries
    case $1 in
        etcd) exec "$peer" "${flags[@]}" --client-url "$url" --peer-url "$between" ;;
        detcd) exec "$detcd" "${flags[@]}" --listen-client-urls "$url" --advertise-client-urls "$url" \
            --listen-peer-urls "$between" --initial-advertise-peer-urls "$between" ;;
    esac >"$work/$1.log" 2>&1 &
    pid=$!
    for ((tries = 0; tries < 300; tries++)); do
        ctl --command-timeout=1s endpoint status >/dev/null 2>&1 && return
        sleep 0.1
    done
    cat "$work/$1.log" >&2
    return 1
}
stop() { kill "$pid"; wait "$pid" || true; pid=""; }

# The most memory that the process has had since this was last set to what it has, in MB.
reset_peak() { echo 5 >"/proc/$pid/clear_refs"; }
peak_mb() { awk '/^VmHWM/ { print int($2 / 1024) }' "/proc/$pid/status"; }
rss_mb() { awk '/^VmRSS/ { print int($2 / 1024) }' "/proc/$pid/status"; }

# puts SECONDS: their p99 and the longest, in ms.
puts() {
    "$load" --json --endpoints "$url" --clients 64 --connections 8 --keys "$keys" --rate "$rate" --warmup 1 --seconds "$1" put |
        sed 's/.*"p99_ms":\([0-9.]*\).*"max_ms":\([0-9.]*\).*/\1 | \2/'
}

# A timer of its own for each: TIMEFORMAT of the shell.
TIMEFORMAT=%R

printf '| a backup of %s keys | seconds | MB more in the server | p99 of puts, ms | longest |\n| --- | ---: | ---: | ---: | ---: |\n' "$keys"
for server in $SERVERS; do
    start "$server"
    "$load" --endpoints "$url" --clients 64 --connections 8 --keys "$keys" fill >&2
    printf '| %s, none taken | | | %s |\n' "$server" "$(puts 5)"
    before=$(rss_mb)
    reset_peak
    puts 5 >"$work/row" &
    measuring=$!
    sleep 1.5
    seconds=$({ time ctl snapshot save "$saved/$server.db" >/dev/null 2>&1; } 2>&1)
    more=$(($(peak_mb) - before))
    wait "$measuring"
    printf '| %s | %s | %s | %s |\n' "$server" "$seconds" "$more" "$(cat "$work/row")"
    stop
    rm -rf "${work:?}/$server"
done

# run_timed FILE COMMAND..: appends its seconds, its processor seconds and its most memory in MB.
run_timed() {
    local out=$1
    shift
    /usr/bin/env time -f '%e %U %S %M' -o "$work/time" "$@" >"$work/said" 2>&1 || { cat "$work/said" >&2; exit 1; }
    awk '{ print $1, $2 + $3, int($4 / 1024) }' "$work/time" >>"$out"
}
median() { sort -n -k "$2" "$1" | awk -v at="$2" '{ all[NR] = $at } END { print all[int((NR + 1) / 2)] }'; }

printf '\n| restores of the same file | s | CPU s | most memory, MB |\n| --- | ---: | ---: | ---: |\n'
for file in $SERVERS; do
    for ((round = 0; round < rounds; round++)); do
        rm -rf "$work/restored"
        run_timed "$work/$file-detcd" "$detcd" restore "$saved/$file.db" --data-dir "$work/restored"
        rm -rf "$work/restored"
        run_timed "$work/$file-etcdutl" "$etcdutl" snapshot restore "$saved/$file.db" --data-dir "$work/restored"
    done
    for tool in detcd etcdutl; do
        row="$work/$file-$tool"
        printf '| %s, a file of %s | %s | %s | %s |\n' "$tool" "$file" "$(median "$row" 1)" "$(median "$row" 2)" "$(median "$row" 3)"
    done
done

# What an operator waits for: from the file to a member that answers.
printf '\n| from the file until it serves | s |\n| --- | ---: |\n'
for server in detcd etcd; do
    rm -rf "${work:?}/$server"
    tool=("$detcd" restore)
    [ "$server" = detcd ] || tool=("$etcdutl" snapshot restore)
    began=$(date +%s%N)
    "${tool[@]}" "$saved/${SERVERS%% *}.db" --data-dir "$work/$server" >"$work/said" 2>&1
    start "$server"
    hundredths=$((($(date +%s%N) - began) / 10000000))
    printf '| %s | %d.%02d |\n' "$server" $((hundredths / 100)) $((hundredths % 100))
    stop
done
