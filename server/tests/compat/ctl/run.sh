#!/usr/bin/env bash
# Holds `detcd ctl` and `detcd util` against etcdctl and etcdutl 3.7.1, by all that operators type: see `lines`.
#
#   run.sh CLIENTS DETCD PORT [DIR]
#
# CLIENTS is the directory of etcdctl and etcdutl, DETCD the binary that is tried, and the member that both talk to. All lines
# are run once for each format of answers, all at the same time: each run has a member of its own, at the same ports of an
# address like 127.0.0.1 or 127.0.1.1. What each said is left in DIR, where one is given. Prints each line that is not as it
# should be with what was said, and ends with 1 if there is any.
set -u

[ $# -ge 3 ] || { echo "usage: $0 CLIENTS DETCD PORT [DIR]" >&2; exit 2; }
clients=$(realpath "$1") detcd=$(realpath "$2") port=$3
lines=$(realpath "$(dirname "$0")/lines")
formats=(simple fields json protobuf table)
# Lines that say their format, or need lines as people read them. All others are run in each format.
has_one_format='(^| )(-w|--write-out)|ETCDCTL_WRITE_OUT|(^| )first |\$\(etcdctl|etcdctl [^|]*\|'
work=$(mktemp -d)
member_pid=""
stop_member() {
    [ -z "$member_pid" ] || kill -KILL "$member_pid" 2>/dev/null
    member_pid=""
}
finish() {
    stop_member
    # shellcheck disable=SC2046
    kill $(jobs -p) 2>/dev/null
    rm -rf "$work"
}
trap finish EXIT
trap 'exit 1' INT TERM

# Whoever runs this may have settings of their own.
# shellcheck disable=SC2046
unset $(compgen -e ETCDCTL_) 2>/dev/null

# start_member DIR ADDRESS: all say that others reach them at the same place, so that members and clusters have the same ids.
# A busy disk would appear as a difference.
start_member() {
    local tries peer=http://127.0.0.1:$((port + 1))
    "$detcd" --name m0 --data-dir "$1" --listen-client-urls "http://$2:$port" --advertise-client-urls "http://$2:$port" \
        --listen-peer-urls "http://$2:$((port + 1))" --initial-advertise-peer-urls "$peer" --initial-cluster "m0=$peer" \
        --unsafe-no-fsync \
        >"$1.log" 2>&1 &
    member_pid=$!
    for ((tries = 0; tries < 400; tries++)); do
        grep -qs "ready to serve client requests" "$1.log" && return
        kill -0 "$member_pid" 2>/dev/null || break
        sleep 0.05
    done
    echo "the member did not start:"
    cat "$1.log"
    exit 1
}

free() { env -u ETCDCTL_ENDPOINTS "$@"; }
# What hangs is a difference, too.
etcdctl() { timeout 15 etcdctl "$@"; }
# It knows no variables.
etcdutl() { timeout 15 etcdutl ${ETCDCTL_WRITE_OUT:+-w "$ETCDCTL_WRITE_OUT"} "$@"; }

# Of a child of this shell: its number may be somebody else's once it has ended.
is_running() { case $'\n'$(jobs -rp)$'\n' in *$'\n'"$1"$'\n'*) ;; *) return 1 ;; esac; }

# stop PID: asks it to end, and answers as it does.
stop() {
    ! is_running "$1" || kill "$1"
    wait "$1" 2>/dev/null
}

# first N COMMAND..: see `lines`. Nothing is waited for longer than it takes.
first() {
    local count=$1 pid code
    shift
    : >"$DIR/said"
    timeout -k 5 15 "$@" <&0 >"$DIR/said" 2>"$DIR/said.err" &
    pid=$!
    while is_running "$pid" && [ "$(wc -l <"$DIR/said")" -lt "$count" ]; do sleep 0.05; done
    stop "$pid"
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
    start_member "$work/saved" 127.0.0.1
    export ETCDCTL_ENDPOINTS=127.0.0.1:$port
    PATH=$work/etcd.bin:$PATH
    for n in 1 2 3 4 5 6 7 8; do etcdctl put "key$((n % 3))" "$n"; done
    etcdctl put on-lease 1 --lease "$(etcdctl lease grant 1000 | cut -d ' ' -f 2)"
    etcdctl del key1
    etcdctl compaction 5
    etcdctl snapshot save "$work/given.db"
    stop_member
}

# run_lines WHO FORMAT ADDRESS: what each line prints goes to files of both, by its number. A line that is not for this format
# is run for what it does alone. For a shell of its own.
run_lines() {
    trap stop_member EXIT
    said=$work/$1.$2
    E=$3:$port PEER=127.0.0.1:$((port + 1)) NOBODY=$3:$((port + 2)) DIR=$said.files
    export ETCDCTL_ENDPOINTS=$E PATH=$work/$1.bin:$PATH
    # Thousands of Go's processes end before it is worth it to collect garbage.
    export GOGC=off
    mkdir "$DIR" "$said"
    cp "$work/given.db" "$DIR"
    start_member "$said.member" "$3"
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
    (cd "$work/$1" && awk '
        FNR == 1 { is_help = 0; split("", seen) }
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
        sed -E -e 's/127\.0\.[01]\.[1-5]/127.0.0.1/g' -e "s#$work/$1\\.files#DIR#g" \
            -e 's/[0-9.]+(ns|µs|ms)|took ([0-9]+m)?[0-9.]+s|([0-9]+m)?[0-9]+\.[0-9]{3,}s/TOOK/g' \
            -e 's/\b[0-9a-f]{13,16}\b/ID/g' -e 's/\b[0-9]{15,20}\b/ID/g' \
            -e 's/("?([rR]aft(Applied)?Index|[dD][bB]Size(InUse)?)"? ?: ?)[0-9]+/\1N/g' \
            -e '/127\.0\.0/s/[0-9.]+ k?B/SIZE/g' -e 's/((true|false), (true|false), [0-9]+), [0-9]+, [0-9]+,/\1, N, N,/' \
            -e 's/│ +[0-9]+ │ +[0-9]+ (│ +│ +│ +false │)$/│ N │ N \1/' -e '/TOOK|SIZE/s/ +/ /g' -e 's/(─)+/─/g' \
            -e 's/\b(59[0-9]|600)(s?)\b/TTL\2/g' -e 's/Member +/Member /'
}

mkdir "$work/etcd.bin" "$work/detcd.bin"
ln -s "$clients/etcdctl" "$clients/etcdutl" "$work/etcd.bin"
ln -s "$detcd" "$work/detcd.bin/etcdctl"
ln -s "$detcd" "$work/detcd.bin/etcdutl"
(trap stop_member EXIT; save_backup) >"$work/saving" 2>&1
[ -s "$work/given.db" ] || { echo "no backup was made:"; cat "$work/saving"; exit 1; }
# Addresses of one length: columns of a table are as wide as what stands in them.
for at in "${!formats[@]}"; do
    run_lines etcd "${formats[at]}" "127.0.0.$((at + 1))" &
    run_lines detcd "${formats[at]}" "127.0.1.$((at + 1))" &
done
wait
declare -A differing
for format in "${formats[@]}"; do
    differing[$format]=" $(diff -a "$work/etcd.$format.said" "$work/detcd.$format.said" |
        LC_ALL=C sed -n 's#^[<>] \./\([0-9]*\)\..*#\1#p' | sort -u | tr '\n' ' ')"
done
if [ -n "${4:-}" ]; then
    mkdir -p "$4"
    for format in "${formats[@]}"; do cp -r "$work"/*."$format".said "$work/etcd.$format" "$work/detcd.$format" "$4"; done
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
    if [ ! -s "$work/etcd.simple/$padded.code" ] || [ ! -s "$work/detcd.simple/$padded.code" ]; then
        echo "not ok - the lines ended before: $line"
        exit 1
    fi
    [[ $line =~ $has_one_format ]] || in_each_format=$((in_each_format + 1))
    for format in "${formats[@]}"; do
        [ -e "$work/etcd.$format/$padded.code" ] || continue
        case ${differing[$format]} in *" $padded "*) differs=yes ;; *) differs="" ;; esac
        case $to_differ in *" $format "*) should_differ=yes ;; *) should_differ="" ;; esac
        [ "$differs" != "$should_differ" ] || continue
        unexpected=$((unexpected + 1))
        if [ -n "$differs" ]; then
            printf 'not ok - %s (%s)\n' "$line" "$format"
            diff -a <(grep -a "^./$padded" "$work/etcd.$format.said") <(grep -a "^./$padded" "$work/detcd.$format.said") |
                sed -n 's#^\([<>]\) \./[0-9]*\.#  \1 #p'
        else
            printf 'not ok - %s (%s) should differ: %s\n' "$line" "$format" "$reason"
        fi
    done
    reason="" to_differ=""
done <"$lines"
echo "$compared lines, $in_each_format of them in each format; $unexpected answers are not as they should be"
[ "$unexpected" = 0 ] && [ "$in_each_format" -gt 300 ]
