#!/usr/bin/env bash
# Runs the load generator against detcd, etcd 3.7.1 and a gRPC server that returns constants, in turn, and prints a Markdown
# table of medians. Ratios are etcd / detcd.
#
#   compare.sh LOAD ECHO PEER [DETCD]
#
# LOAD and ECHO are the examples of those names, and PEER is built from server/tests/compat/go/peer. Without DETCD, only the
# other two servers are measured. Environment variables, with their defaults:
#   ROUNDS=5           interleaved rounds
#   SECONDS_EACH=3     measured seconds of each workload, after one second of warm-up
#   DIR=.              parent of the data directories; not tmpfs, because puts must wait for a disk
#   MEMBERS="1 3"      cluster sizes
#   CLIENTS="1 64 512" concurrent clients
#   RATE_ROUNDS=5      rounds at a fixed rate, half of the slower server's best, which compare p99 latency
#   TLS=               if set, clients use TLS 1.3 with a P-256 certificate, and ECHO is not measured
#   KEYS=100000        keys in the key space
#   LARGE=1000000      keys for the list, count, memory and restart figures of one member; 0 leaves them out
set -euo pipefail

[[ $# = [34] ]] || { sed -n '2,/^set/p' "$0" | sed '$d; s/^# \{0,1\}//' >&2; exit 2; }
load=$1 echo_server=$2 peer=$3 detcd=${4:-}
rounds=${ROUNDS:-5} seconds=${SECONDS_EACH:-3} members=${MEMBERS:-1 3} clients=${CLIENTS:-1 64 512}
keys=${KEYS:-100000} large=${LARGE:-1000000}
scratch_parent=${DIR:-.}
source "$(dirname "$0")/../../tests/compat/lib.sh"
[ "$(stat -f -c %T "$scratch")" != tmpfs ] || { echo "$scratch_parent is not on a disk" >&2; exit 2; }
results=$scratch/results
# The restart time includes the delay until the next poll.
poll_secs=0.01
client_scheme=http tls=() trust=()
if [ -n "${TLS:-}" ]; then
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=load \
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE \
        -keyout "$scratch/key.pem" -out "$scratch/cert.pem" 2>/dev/null
    client_scheme=https tls=(--cert-file "$scratch/cert.pem" --key-file "$scratch/key.pem") trust=(--cacert "$scratch/cert.pem")
fi

stop_all() {
    local id
    for id in "${!pids[@]}"; do stop "$id"; done
}

connections_for() { case $1 in 1) echo 1 ;; 64) echo 8 ;; *) echo $((($1 + 7) / 8)) ;; esac; }

# start SERVER MEMBERS [kept]: sets $endpoints. The data directories are new, unless `kept` is given.
start() {
    local program=$detcd
    [ "${3:-}" = kept ] || rm -rf "$scratch/$1"-*
    [ "$1" != etcd ] || program=$peer
    if [ "$1" = echo ]; then
        endpoints=http://127.0.0.1:23790
        launch echo "$echo_server" "${endpoints#*//}"
        await_ready echo
    else
        start_cluster "$1-" "$program" "$2" 23790 --quota-backend-bytes 8589934592 "${tls[@]}"
    fi >&2
}

# measure SERVER MEMBERS CLIENTS KEYS WORKLOAD... [-- OPTION...]: appends "members server JSON" lines to the results.
measure() {
    local server=$1 count=$2 n=$3 space=$4; shift 4
    "$load" --json --label "$server" --endpoints "$endpoints" "${trust[@]}" --pids "$(IFS=,; echo "${pids[*]}")" \
        --clients "$n" --connections "$(connections_for "$n")" --keys "$space" --seconds "$seconds" "$@" |
        sed "s/^/$count $space /" | tee -a "$results" >&2
}

round() {
    local server=$1 count=$2 n
    start "$server" "$count"
    if [ "$server" = echo ]; then
        for n in $clients; do measure echo "$count" "$n" "$keys" put get; done
        stop_all
        return
    fi
    measure "$server" "$count" 64 "$keys" fill
    for n in $clients; do measure "$server" "$count" "$n" "$keys" put get sget txn; done
    measure "$server" "$count" 64 "$keys" list count keepalive
    measure "$server" "$count" 10 "$keys" watch --watchers 200 --rate 100
    stop_all
}

# best_of_slower MEMBERS WORKLOAD: the highest rate that the slower server reached in any round so far.
best_of_slower() {
    awk -v members="$1" -v workload="$2" '
    function field(name,   at, rest) {
        at = index($0, "\"" name "\":"); rest = substr($0, at + length(name) + 3); gsub(/^"/, "", rest); sub(/[",}].*/, "", rest)
        return rest
    }
    $1 == members && field("workload") == workload && field("label") != "echo" && field("rate") + 0 == 0 {
        if (field("ops_per_s") + 0 > best[field("label")]) best[field("label")] = field("ops_per_s") + 0
    }
    END { for (label in best) if (!slower || best[label] < slower) slower = best[label]; print int(slower) }' "$results"
}

# For the tail: the same rate for all, half of the slower one's best.
fixed_rate_round() {
    local workload rate
    start "$1" "$2"
    measure "$1" "$2" 64 "$keys" fill
    for workload in put get; do
        rate=$(best_of_slower "$2" "$workload")
        measure "$1" "$2" 512 "$keys" "$workload" --rate $((rate / 2 - rate / 2 % 100))
    done
    stop_all
}

# The one-member store of many keys: what it holds, what a page and a count of it cost, how long it takes to come back.
large_round() {
    start "$1" 1
    measure "$1" 1 64 "$large" fill
    measure "$1" 1 1 "$large" list count get
    stop_all
    local before; before=$(date +%s%N)
    start "$1" 1 kept
    echo "1 $large {\"label\":\"$1\",\"workload\":\"restart\",\"clients\":0,\"rate\":0,\"p50_ms\":$((($(date +%s%N) - before) / 1000000))}" |
        tee -a "$results" >&2
    stop_all
}

# The medians of every (members, keys, workload, clients, rate, server), one column block per server.
table() {
    awk -v rounds="$rounds" '
    function field(name,   at, rest) {
        at = index($0, "\"" name "\":"); if (!at) return ""
        rest = substr($0, at + length(name) + 3); gsub(/^"/, "", rest); sub(/[",}].*/, "", rest); return rest
    }
    function median(k,   n, i, j, v, a) {
        n = split(samples[k], a, " "); if (!n) return "-"
        for (i = 2; i <= n; i++) { v = a[i] + 0; for (j = i - 1; j > 0 && a[j] + 0 > v; j--) a[j + 1] = a[j]; a[j + 1] = v }
        return n % 2 ? a[(n + 1) / 2] : (a[n / 2] + a[n / 2 + 1]) / 2
    }
    function show(x) { return x == "-" ? x : x >= 100 ? sprintf("%.0f", x) : sprintf("%.4g", x) }
    function ratio(a, b) { return a == "-" || b == "-" || b + 0 == 0 ? "-" : sprintf("%.2f", a / b) }
    {
        row = $1 " | " $2 " | " field("workload") " | " field("clients") " | " field("rate"); server = field("label")
        if (!(row in known)) { known[row] = 1; order[++count] = row }
        for (i = split("ops_per_s p50_ms p99_ms us_per_op bytes_per_op anon_mb", names, " "); i > 0; i--)
            samples[row, server, names[i]] = samples[row, server, names[i]] " " field(names[i])
    }
    END {
        print "Median of " rounds " rounds. us/op: user and system CPU of all members. Ratios are etcd / detcd.\n"
        print "| members | keys | workload | clients | rate | server | ops/s | p50 ms | p99 ms | us/op | B/op | anon MB | us/op ratio | p99 ratio | anon ratio |"
        print "|--:|--:|---|--:|--:|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|"
        for (r = 1; r <= count; r++) for (s = split("detcd etcd echo", servers, " "); s > 0; s--) {
            k = order[r] SUBSEP servers[4 - s]
            if (!((k SUBSEP "ops_per_s") in samples)) continue
            line = "| " order[r] " | " servers[4 - s]
            for (i = 1; i <= 6; i++) line = line " | " show(median(k SUBSEP names[i]))
            if (servers[4 - s] == "detcd") {
                e = order[r] SUBSEP "etcd"
                line = line " | " ratio(median(e SUBSEP "us_per_op"), median(k SUBSEP "us_per_op")) \
                    " | " ratio(median(e SUBSEP "p99_ms"), median(k SUBSEP "p99_ms")) \
                    " | " ratio(median(e SUBSEP "anon_mb"), median(k SUBSEP "anon_mb"))
            } else line = line " | | | "
            print line " |"
        }
    }' "$results"
}

servers="etcd echo"
[ -z "$detcd" ] || servers="detcd etcd echo"
for ((r = 1; r <= rounds; r++)); do
    for count in $members; do
        for server in $servers; do
            [ "$server" = echo ] && { [ "$count" != 1 ] || [ -n "${TLS:-}" ]; } && continue
            round "$server" "$count"
        done
    done
    if [ "$large" -gt 0 ] && [ "$r" -le 3 ]; then
        for server in $servers; do [ "$server" = echo ] || large_round "$server"; done
    fi
done
for ((r = 1; r <= ${RATE_ROUNDS:-5}; r++)); do
    for count in $members; do
        for server in $servers; do [ "$server" = echo ] || fixed_rate_round "$server" "$count"; done
    done
done
table
