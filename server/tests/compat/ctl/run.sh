#!/usr/bin/env bash
# Runs each command line in `lines` with etcdctl and etcdutl 3.7.5 and with `detcd ctl` and `detcd util`, and compares the output.
#
#   run.sh CLIENTS DETCD PORT [DIR]
#
# CLIENTS is the directory of etcdctl and etcdutl. DETCD is both the client under test and the server. There is one run for each
# client and output format, all concurrent. Each has its own member, on the same ports of its own loopback address. If DIR is
# given, the output of every line is kept there.
set -u

[ $# -ge 3 ] || { echo "usage: $0 CLIENTS DETCD PORT [DIR]" >&2; exit 2; }
clients=$(realpath "$1") detcd=$(realpath "$2") port=$3
lines=$(realpath "$(dirname "$0")/lines")
formats=(simple fields json protobuf table)
# Lines that say their format, or need lines as people read them. All others are run in each format.
has_one_format='(^| )(-w|--write-out)|ETCDCTL_WRITE_OUT|(^| )first |\$\(etcdctl|etcdctl [^|]*\|'
source "$(dirname "$0")/../lib.sh"

# Whoever runs this may have settings of their own.
# shellcheck disable=SC2046
unset $(compgen -e ETCDCTL_) 2>/dev/null

# start_member ID ADDRESS: all members advertise the same peer URL, so that they have the same member and cluster IDs.
# They do not sync, and hash passwords cheaply, because a busy disk or CPU would appear as a difference.
start_member() {
    local peer=http://127.0.0.1:$((port + 1))
    launch_member "$1" "$detcd" m0 "http://$2:$port" "http://$2:$((port + 1))" --initial-advertise-peer-urls "$peer" \
        --initial-cluster "m0=$peer" --unsafe-no-fsync --bcrypt-cost 4
    await_ready "$1" || exit 1
}

free() { env -u ETCDCTL_ENDPOINTS "$@"; }
# What hangs is a difference, too.
etcdctl() { timeout 15 etcdctl "$@"; }
# It knows no variables.
etcdutl() { timeout 15 etcdutl ${ETCDCTL_WRITE_OUT:+-w "$ETCDCTL_WRITE_OUT"} "$@"; }

# Of a child of this shell: its number may be somebody else's once it has ended.
job_is_running() { case $'\n'$(jobs -rp)$'\n' in *$'\n'"$1"$'\n'*) ;; *) return 1 ;; esac; }

# stop_job PID: returns its exit status.
stop_job() {
    ! job_is_running "$1" || kill "$1"
    wait "$1" 2>/dev/null
}

# first N COMMAND..: see `lines`. Nothing is waited for longer than it takes.
first() {
    local count=$1 pid code
    shift
    : >"$DIR/said"
    timeout -k 5 15 "$@" <&0 >"$DIR/said" 2>"$DIR/said.err" &
    pid=$!
    while job_is_running "$pid" && [ "$(wc -l <"$DIR/said")" -lt "$count" ]; do sleep 0.05; done
    stop_job "$pid"
    code=$?
    cat "$DIR/said"
    cat "$DIR/said.err" >&2
    return "$code"
}

until_there() {
    local tries
    for ((tries = 0; tries < 300; tries++)); do
        [ -z "$(unset ETCDCTL_WRITE_OUT; etcdctl get "$1")" ] || return
        sleep 0.05
    done
}

# A backup with some history, which both look into: ids of leases are drawn, so two would have other hashes.
save_backup() {
    local n
    start_member saved 127.0.0.1
    export ETCDCTL_ENDPOINTS=127.0.0.1:$port
    PATH=$scratch/etcd.bin:$PATH
    for n in 1 2 3 4 5 6 7 8; do etcdctl put "key$((n % 3))" "$n"; done
    etcdctl put on-lease 1 --lease "$(etcdctl lease grant 1000 | cut -d ' ' -f 2)"
    etcdctl del key1
    etcdctl compaction 5
    etcdctl snapshot save "$scratch/given.db"
}

# run_lines WHO FORMAT ADDRESS: what each line prints goes to files of both, by its number. A line that is not for this format
# is run for what it does alone. For a shell of its own.
run_lines() {
    trap kill_all EXIT
    said=$scratch/$1.$2
    # The command lines use these variables.
    # shellcheck disable=SC2034
    E=$3:$port PEER=127.0.0.1:$((port + 1)) NOBODY=$3:$((port + 2)) DIR=$said.files
    export ETCDCTL_ENDPOINTS=$E PATH=$scratch/$1.bin:$PATH
    # Thousands of Go's processes end before it is worth it to collect garbage.
    export GOGC=off
    mkdir "$DIR" "$said"
    cp "$scratch/given.db" "$DIR"
    start_member "$1.$2.member" "$3"
    at=0
    while IFS= read -r line_to_run <&3; do
        at=$((at + 1))
        case $line_to_run in '' | '#'*) continue ;; esac
        printf -v number %04d "$at"
        export ETCDCTL_WRITE_OUT=$2
        if [ "$2" = simple ] || [[ $line_to_run =~ $has_one_format ]]; then unset ETCDCTL_WRITE_OUT; fi
        eval "$line_to_run" >"$said/$number.out" 2>"$said/$number.err" </dev/null 3<&-
        echo "exit code $?" >"$said/$number.code"
        [ "$2" = simple ] || [ -n "${ETCDCTL_WRITE_OUT:-}" ] || rm "$said/$number".*
    done 3<"$lines"
    normalized "$1.$2" >"$said.said"
}

# Not compared: times, ids that are drawn, how far raft's log is and how much memory that takes, log lines of Go's client, our
# hints, and texts of help, which each has in its own words: what follows an error there, and all of what was asked for.
normalized() {
    (cd "$scratch/$1" && awk '
        FNR == 1 { is_help = 0; split("", seen) }
        # detcd keeps the second RaftTerm field of `endpoint status`, which etcdctl 3.7.5 no longer prints.
        /^"RaftTerm" :/ && previous ~ /^"RaftIndex" :/ { next }
        { previous = $0 }
        FILENAME ~ /err$/ && /^(\{"level"|Hint: )/ { next }
        /^(Usage:|Run \x27|Did you mean|$)/ && FILENAME ~ /err$/ { is_help = 1 }
        /^Error: / && seen[$0]++ { next }
        is_help && !/^Error: / { next }
        { print FILENAME "|" $0 }' ./*) |
        awk -F '|' '
            # All of an output that has a usage in it.
            { kept[NR] = $0; file[NR] = $1 }
            $0 == $1 "|Usage:" { helps[$1] = 1 }
            END { for (i = 1; i <= NR; i++) if (!(file[i] in helps)) print kept[i]; else if (file[i] != file[i - 1]) print file[i] "|HELP" }' |
        sed -E -e 's/127\.0\.[01]\.[1-5]/127.0.0.1/g' -e "s#$scratch/$1\\.files#DIR#g" \
            -e 's/[0-9.]+(ns|µs|ms)|took ([0-9]+m)?[0-9.]+s|([0-9]+m)?[0-9]+\.[0-9]{3,}s/TOOK/g' \
            -e 's/\b[0-9a-f]{13,16}\b/ID/g' -e 's/\b[0-9]{15,20}\b/ID/g' \
            -e 's/("?([rR]aft(Applied)?Index|[dD][bB]Size(InUse)?)"? ?: ?)[0-9]+/\1N/g' \
            -e '/127\.0\.0/s/[0-9.]+ k?B/SIZE/g' -e 's/((true|false), (true|false), [0-9]+), [0-9]+, [0-9]+,/\1, N, N,/' \
            -e 's/│ +[0-9]+ │ +[0-9]+ (│ +│ +│ +false │)$/│ N │ N \1/' -e '/TOOK|SIZE/s/ +/ /g' -e 's/(─)+/─/g' \
            -e 's/\b(59[0-9]|600)(s?)\b/TTL\2/g' -e 's/Member +/Member /'
}

mkdir "$scratch/etcd.bin" "$scratch/detcd.bin"
ln -s "$clients/etcdctl" "$clients/etcdutl" "$scratch/etcd.bin"
ln -s "$detcd" "$scratch/detcd.bin/etcdctl"
ln -s "$detcd" "$scratch/detcd.bin/etcdutl"
(trap kill_all EXIT; save_backup) >"$scratch/saving" 2>&1
[ -s "$scratch/given.db" ] || { echo "no backup was made:"; cat "$scratch/saving"; exit 1; }
# Addresses of one length: columns of a table are as wide as what stands in them.
for at in "${!formats[@]}"; do
    run_lines etcd "${formats[at]}" "127.0.0.$((at + 1))" &
    run_lines detcd "${formats[at]}" "127.0.1.$((at + 1))" &
done
wait
declare -A differing
for format in "${formats[@]}"; do
    differing[$format]=" $(diff -a "$scratch/etcd.$format.said" "$scratch/detcd.$format.said" |
        LC_ALL=C sed -n 's#^[<>] \./\([0-9]*\)\..*#\1#p' | sort -u | tr '\n' ' ')"
done
if [ -n "${4:-}" ]; then
    mkdir -p "$4"
    for format in "${formats[@]}"; do cp -r "$scratch"/*."$format".said "$scratch/etcd.$format" "$scratch/detcd.$format" "$4"; done
fi

compared=0 in_each_format=0 unexpected=0 number=0 reason="" to_differ=""
while IFS= read -r line; do
    number=$((number + 1))
    case $line in
        '#differs: '*) reason=${line#*: } to_differ=" ${formats[*]} "; continue ;;
        '#differs in '*) reason=${line#*: } line=${line#* in } to_differ=" ${line%%:*} "; continue ;;
        '' | '#'*) continue ;;
    esac
    printf -v padded %04d "$number"
    compared=$((compared + 1))
    if [ ! -s "$scratch/etcd.simple/$padded.code" ] || [ ! -s "$scratch/detcd.simple/$padded.code" ]; then
        echo "not ok - the lines ended before: $line"
        exit 1
    fi
    [[ $line =~ $has_one_format ]] || in_each_format=$((in_each_format + 1))
    for format in "${formats[@]}"; do
        [ -e "$scratch/etcd.$format/$padded.code" ] || continue
        case ${differing[$format]} in *" $padded "*) differs=yes ;; *) differs="" ;; esac
        case $to_differ in *" $format "*) should_differ=yes ;; *) should_differ="" ;; esac
        [ "$differs" != "$should_differ" ] || continue
        unexpected=$((unexpected + 1))
        if [ -n "$differs" ]; then
            printf 'not ok - %s (%s)\n' "$line" "$format"
            diff -a <(grep -a "^./$padded" "$scratch/etcd.$format.said") <(grep -a "^./$padded" "$scratch/detcd.$format.said") |
                sed -n 's#^\([<>]\) \./[0-9]*\.#  \1 #p'
        else
            printf 'not ok - %s (%s) should differ: %s\n' "$line" "$format" "$reason"
        fi
    done
    reason="" to_differ=""
done <"$lines"
echo "$compared lines, $in_each_format of them in each format; $unexpected answers are not as they should be"
[ "$unexpected" = 0 ] && [ "$in_each_format" -gt 300 ]
