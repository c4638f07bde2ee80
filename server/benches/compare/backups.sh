#!/usr/bin/env bash
# Measures, for detcd and etcd 3.7.1, the duration of a backup and the latency of puts during it. It then times `detcd restore`
# and `etcdutl snapshot restore` on the same files, and the start of a restored member. Prints Markdown tables.
#
#   backups.sh LOAD PEER ETCDCTL ETCDUTL DETCD
#
# LOAD is the example of that name. PEER, ETCDCTL and ETCDUTL are built from server/tests/compat/go. GNU time must be installed.
# Environment variables, with their defaults:
#   RATE=1000          puts per second during the backup, by 64 clients
#   KEYS=1000000       keys of 32 bytes with 256-byte values
#   SERVERS="detcd etcd"  the servers to back up; the restored members start from the first one's backup
#   ROUNDS=5           restores with each tool; the table has their medians
#   DIR=.              parent of the data directories; not tmpfs
#   SAVE_DIR=$DIR      where etcdctl writes the backup; on the member's disk, puts also wait for these writes
set -euo pipefail

[ $# = 5 ] || { sed -n '2,/^set/p' "$0" | sed '$d; s/^# \{0,1\}//' >&2; exit 2; }
load=$1 peer=$2 etcdctl=$3 etcdutl=$4 detcd=$5
SERVERS=${SERVERS:-detcd etcd}
rate=${RATE:-1000} keys=${KEYS:-1000000} rounds=${ROUNDS:-5}
scratch_parent=${DIR:-.}
source "$(dirname "$0")/../../tests/compat/lib.sh"
[ "$(stat -f -c %T "$scratch")" != tmpfs ] || { echo "$scratch_parent is not on a disk" >&2; exit 2; }
saved=$(mktemp -d "${SAVE_DIR:-$scratch}/saved.XXXXXX")
trap 'clean_up; rm -rf "$saved"' EXIT
url=http://127.0.0.1:25790 between=http://127.0.0.1:25791
ctl() { "$etcdctl" --endpoints="$url" --command-timeout=300s "$@"; }

# start SERVER: sets $pid.
start() {
    local program=$detcd
    [ "$1" != etcd ] || program=$peer
    launch_single "$1" "$program" m0 "$url" "$between" --quota-backend-bytes 8589934592
    pid=${pids[$1]}
    await_start "$1" ctl --command-timeout=1s endpoint status >&2
}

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
    puts 5 >"$scratch/row" &
    measuring=$!
    sleep 1.5
    seconds=$({ time ctl snapshot save "$saved/$server.db" >/dev/null 2>&1; } 2>&1)
    more=$(($(peak_mb) - before))
    wait "$measuring"
    printf '| %s | %s | %s | %s |\n' "$server" "$seconds" "$more" "$(cat "$scratch/row")"
    stop "$server"
    rm -rf "${scratch:?}/$server"
done

# run_timed FILE COMMAND..: appends its seconds, its processor seconds and its most memory in MB.
run_timed() {
    local out=$1
    shift
    /usr/bin/env time -f '%e %U %S %M' -o "$scratch/time" "$@" >"$scratch/said" 2>&1 || { cat "$scratch/said" >&2; exit 1; }
    awk '{ print $1, $2 + $3, int($4 / 1024) }' "$scratch/time" >>"$out"
}
median() { sort -n -k "$2" "$1" | awk -v at="$2" '{ all[NR] = $at } END { print all[int((NR + 1) / 2)] }'; }

printf '\n| restores of the same file | s | CPU s | most memory, MB |\n| --- | ---: | ---: | ---: |\n'
for file in $SERVERS; do
    for ((round = 0; round < rounds; round++)); do
        rm -rf "$scratch/restored"
        run_timed "$scratch/$file-detcd" "$detcd" restore "$saved/$file.db" --data-dir "$scratch/restored"
        rm -rf "$scratch/restored"
        run_timed "$scratch/$file-etcdutl" "$etcdutl" snapshot restore "$saved/$file.db" --data-dir "$scratch/restored"
    done
    for tool in detcd etcdutl; do
        row="$scratch/$file-$tool"
        printf '| %s, a file of %s | %s | %s | %s |\n' "$tool" "$file" "$(median "$row" 1)" "$(median "$row" 2)" "$(median "$row" 3)"
    done
done

# What an operator waits for: from the file to a member that answers.
printf '\n| from the file until it serves | s |\n| --- | ---: |\n'
for server in detcd etcd; do
    rm -rf "${scratch:?}/$server"
    tool=("$detcd" restore)
    [ "$server" = detcd ] || tool=("$etcdutl" snapshot restore)
    began=$(date +%s%N)
    "${tool[@]}" "$saved/${SERVERS%% *}.db" --data-dir "$scratch/$server" >"$scratch/said" 2>&1
    start "$server"
    hundredths=$((($(date +%s%N) - began) / 10000000))
    printf '| %s | %d.%02d |\n' "$server" $((hundredths / 100)) $((hundredths % 100))
    stop "$server"
done
