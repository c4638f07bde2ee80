#!/usr/bin/env bash
# The steps of run.sh, in sequence on one cluster. The manual's blocks run unchanged, as root.
#
# The guest is the machine of m1, the archiver and the operator. m2 and m3 have their own network and mount namespaces in it.
set -Eeuo pipefail

# The steps delete /var/lib/detcd.
grep -qs '/guest\.service$' /proc/self/cgroup || { echo "$0 runs only inside the guest of run.sh" >&2; exit 2; }

# A child process runs the steps, so that the journal is printed after a hang too.
if [ $# = 0 ]; then
  timeout --verbose 5m "$0" steps </dev/null && { echo "guest: passed"; exit; }
  journalctl --no-pager --no-hostname --output short-precise --lines 500 --unit '*etcd*' || true
  echo "guest: failed"
  exit 1
fi

trap 'echo "FAILED in line $LINENO: $BASH_COMMAND" >&2' ERR
# The keys and values that the cluster has acknowledged, as `get` prints them.
written=()

# runbook NAME: runs the block after `<!-- runbook: NAME -->`.
runbook() {
  local commands
  commands=$(sed -n "/<!-- runbook: $1 -->/,/^ *\`\`\`\$/p" /mnt/docs/*.md | sed '1,2d; $d')
  [ -n "$commands" ] || { echo "the manual has no block $1"; return 1; }
  echo "--- $1"
  # In a condition, bash ignores `set -e`, as it does when the block is pasted.
  eval "$commands" || { echo "the block $1 exited with status $?"; return 1; }
}

# eventually COMMAND..: retries for a minute, and then shows the output of the last attempt.
eventually() {
  local deadline=$((SECONDS + 60))
  until "$@" >attempt.log 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || { echo "timed out: $*"; cat attempt.log; return 1; }
    sleep 1
  done
}

# prints EXPECTED COMMAND..
prints() {
  local found
  found=$("${@:2}") && [ "$found" = "$1" ] && return
  printf '%s\n  expected: %s\n  found:    %s\n' "${*:2}" "$1" "$found"
  return 1
}

# satisfies JQ_CONDITION COMMAND..
satisfies() {
  local json
  json=$("${@:2}" -w json) && [ "$(jq "$1" <<<"$json")" = true ] && return
  printf '%s\n  expected: %s\n  found:    %s\n' "${*:2}" "$1" "$json"
  return 1
}

address() { echo "10.0.1.${1#m}"; }

# ctl MEMBER ARGUMENT..
ctl() { ETCDCTL_ENDPOINTS=https://$(address "$1"):2379 detcd ctl "${@:2}"; }

# property UNIT NAME
property() { systemctl show --value --property "$2" "$1"; }

# on PEER SYSTEMD_RUN_ARGUMENT..
on() {
  systemd-run --quiet --collect --property "NetworkNamespacePath=/run/netns/$1" \
    --property "BindPaths=/srv/$1/etc:/etc/detcd /srv/$1/data:/var/lib/detcd" "${@:2}"
}

# Loopback addresses would not do, because a member checks a peer's source address against its certificate.
create_peer() {
  ip netns add "$1"
  ip link add "$1" up master lan type veth peer name eth0 netns "$1"
  ip -n "$1" address add "$(address "$1")/24" dev eth0
  ip -n "$1" link set eth0 up
  ip -n "$1" link set lo up
  install -D -o detcd -m 600 -t "/srv/$1/etc" "detcd-cluster/members/$1"/*
  install -d -o detcd -g detcd -m 700 "/srv/$1/data"
}

start_peer() { on "$1" --unit "detcd-$1" --uid detcd --property KillSignal=SIGKILL detcd --config-file /etc/detcd/detcd.yaml; }

destroy_peers() {
  systemctl stop detcd-m2 detcd-m3
  find /srv/m{2,3}/data -mindepth 1 -delete
}

join_peers() {
  local peer
  for peer in m2 m3; do
    on "$peer" --pipe detcd recover join --config-file /etc/detcd/detcd.yaml
    start_peer "$peer"
  done
}

check_service() {
  eventually prints active systemctl is-active "$1"
  prints enabled systemctl is-enabled "$1"
  # Restart=on-failure would hide a crash.
  prints 0 property "$1" NRestarts
}

# Three voters form one cluster, which accepts a write, and each of them has all writes so far.
check_cluster() {
  local member key
  check_service detcd
  eventually satisfies '[.members[] | [.name, .isLearner // false]] | sort == [["m1", false], ["m2", false], ["m3", false]]' \
    ctl m1 member list
  eventually satisfies 'map(.Status) | (map(.header.member_id) | unique | length) == 3 and
    (map([.header.cluster_id, .leader]) | unique | length) == 1 and .[0].leader > 0' detcd ctl endpoint status
  printf -v key '/steps/%03d' "${#written[@]}"
  prints OK ctl m1 put "$key" "$step"
  written+=("$key"$'\n'"$step")
  for member in m1 m2 m3; do prints "$(printf '%s\n' "${written[@]}")" ctl "$member" get --prefix /steps/; done
}

# In addition, auth is enabled and the last write reaches the archive.
check_all() {
  local revision
  check_cluster
  satisfies .enabled ctl m1 auth status
  revision=$(ctl m1 get /steps/ -w json | jq -e .header.revision)
  eventually satisfies ".encrypted and any(.ranges[]; .last_revision == $revision)" detcd backup list --archive "${ARCHIVE:?}"
  check_service detcd-backup
}

step_readme() {
  # With this line, localhost resolves to ::1 first, while clients connect to 127.0.0.1.
  grep -E '^::1\s+localhost' /etc/hosts
  runuser -u nobody -- /mnt/readme/run.sh /mnt/detcd /mnt/README.md
}

step_package() {
  ln -s /mnt/detcd_*.deb .
  dpkg --install detcd_*.deb
  check_service detcd
  # No write, after which hosts-start would refuse to set this member's data aside.
  satisfies '.members | length == 1' detcd ctl member list
}

step_cluster() {
  local peer
  ip link add lan up address 02:00:00:00:00:01 type bridge
  ip address add "$(address m1)/24" dev lan
  runbook hosts-init
  cp -rT detcd-cluster/members/m1 /etc/detcd
  runbook hosts-start
  for peer in m2 m3; do
    create_peer "$peer"
    start_peer "$peer"
  done
  check_service detcd
  runbook secure-auth
  check_cluster
}

step_archiver() {
  runbook archive-variables
  runbook archive-keygen
  runbook archive-service
  check_all
}

step_reinstall() {
  local member archiver
  member=$(property detcd InvocationID) archiver=$(property detcd-backup InvocationID)
  runbook upgrade-package
  check_all
  [ "$(property detcd InvocationID)" != "$member" ]
  [ "$(property detcd-backup InvocationID)" != "$archiver" ]
}

step_lost_disk() {
  systemctl kill --signal KILL detcd
  systemctl stop detcd
  # A new file system belongs to root, and is not empty. Removing the directory itself would unmount the peers' data too.
  find /var/lib/detcd -mindepth 1 -delete
  install -d -o root -g root -m 755 /var/lib/detcd
  install -d -m 700 /var/lib/detcd/lost+found
  runbook recover-join
  check_all
}

step_quorum_loss() {
  destroy_peers
  runbook recover-stop
  runbook recover-check
  runbook recover-quorum
  join_peers
  check_all
}

step_restore() {
  destroy_peers
  runbook recover-stop
  # The directory keeps its owner. Otherwise systemd would correct the owner of every file in it, and hide a wrong one.
  find /var/lib/detcd -mindepth 1 -delete
  runbook recover-archive
  join_peers
  check_all
  detcd backup verify --archive "$ARCHIVE" --identity backup.key
}

# A member of detcd stands in for etcd, with keys that only its own user can read.
start_etcd() {
  useradd --system --user-group etcd
  detcd init --dir old --config-dir /etc/etcd m1=10.0.1.1 >/dev/null
  install -D -o etcd -m 600 -t /etc/etcd old/members/m1/*
  sed -i 's#^data-dir:.*#data-dir: /var/lib/etcd#' /etc/etcd/detcd.yaml
  echo ETCD_CONFIG_FILE=/etc/etcd/detcd.yaml >/etc/default/etcd
  sed 's/^User=.*/User=etcd/; s#/default/detcd$#/default/etcd#; s/^StateDirectory=.*/StateDirectory=etcd/' \
    /usr/lib/systemd/system/detcd.service >/etc/systemd/system/etcd.service
  systemctl enable --now etcd
  # shellcheck disable=SC1091
  source old/admin.env
}

step_cutover() {
  local follower
  destroy_peers
  systemctl disable --now detcd detcd-backup
  rm -r /etc/detcd /etc/default/detcd
  find /var/lib/detcd -mindepth 1 -delete
  start_etcd
  detcd ctl --command-timeout 30s user add root --no-password
  detcd ctl auth enable
  runbook cutover-shadow
  check_service detcd
  runbook cutover-trial
  prints OK detcd ctl put trial 1
  ETCDCTL_ENDPOINTS=https://10.0.1.1:2479 eventually prints 1 detcd ctl get trial --print-value-only
  check_service detcd-trial
  runbook cutover-switch <<<y
  prints OK detcd ctl put switched 2
  prints $'disabled\ndisabled' sh -c 'systemctl is-enabled etcd detcd-trial || true'
  /etc/detcd/cutover follow &
  follower=$!
  ETCDCTL_ENDPOINTS=https://10.0.1.1:2579 eventually prints 2 detcd ctl get switched --print-value-only
  runbook cutover-back <<<y
  wait "$follower"
  check_service etcd
  prints 2 detcd ctl get switched --print-value-only
}

for step in readme package cluster archiver reinstall lost_disk quorum_loss restore cutover; do
  "step_$step"
  echo "ok     $step (at $SECONDS s of guest time)"
done
