#!/bin/sh
# Moves the clients between etcd and detcd (docs/migration.md#cutover). Run it as root on any of etcd's hosts.
#
#   cutover switch [FLAGS]    to detcd; FLAGS are those of `detcd migrate`, such as --dry-run, --yes or --abort
#   cutover follow            starts etcd at private addresses, and replays detcd's writes on it
#   cutover back [FLAGS]      to etcd, while `follow` runs
#   cutover doctor [FLAGS]    examines detcd at its private addresses
#   cutover trial [FLAGS]     replays etcd's writes on detcd, as detcd-trial.service does
#   cutover start             starts the members of etcd that are stopped, at their public addresses
#
# It runs itself on the other hosts with ssh, or with the command in DETCD_SSH.
set -eu

DETCD='' SELF='' DATA_DIR='' OTHER_HOSTS='' PUBLIC='' SHADOW='' FOLLOWER='' UNIT='' MANIFEST='' POD='' CONFIG='' PORTS=''
# SETTINGS

# The kubelet runs every file in the manifest's directory.
STOPPED_MANIFEST=${MANIFEST%/*/*}/${MANIFEST##*/}.stopped

fail() { echo "$SELF: $*" >&2; exit 1; }

# everywhere COMMAND: fails if it fails on any host.
everywhere() {
  jobs='' status=0
  for host in $OTHER_HOSTS; do
    # shellcheck disable=SC2086  # DETCD_SSH may have arguments.
    ${DETCD_SSH:-ssh -o BatchMode=yes -o ConnectTimeout=5} "$host" /etc/detcd/cutover "$1" </dev/null &
    jobs="$jobs $!"
  done
  "$SELF" "$1" || status=1
  for job in $jobs; do wait "$job" || status=1; done
  return $status
}

# SIGKILL comes first. After SIGTERM, etcd waits several seconds, and may end a watch with an error that clientv3 does not retry.
stop() {
  if [ -n "$UNIT" ]; then
    systemctl disable --quiet --no-reload "$UNIT"
    systemctl kill --signal=KILL "$UNIT" 2>/dev/null || true
    systemctl stop "$UNIT"
  else
    [ ! -e "$MANIFEST" ] || mv "$MANIFEST" "$STOPPED_MANIFEST"
    # Without crictl, or if it fails, the kubelet stops the container.
    command -v crictl >/dev/null || return 0
    for container in $(crictl ps --quiet --label "io.kubernetes.pod.name=$POD"); do crictl stop --timeout 0 "$container" || true; done
  fi
}

start() {
  if [ -n "$UNIT" ]; then
    systemctl start --no-block "$UNIT"
  elif [ ! -e "$MANIFEST" ]; then
    mv "$STOPPED_MANIFEST" "$MANIFEST"
  fi
}

config() {
  if [ -n "$MANIFEST" ] && [ ! -e "$MANIFEST" ]; then echo "$STOPPED_MANIFEST"; else echo "$CONFIG"; fi
}

is_follower() { [ -n "$CONFIG" ] && grep -qi "^[^#]*listen.client.urls.*:${PORTS##*:}\\b" "$(config)"; }

# set_ports public|follower: edits the settings of a stopped etcd. PORTS has pairs of the two.
set_ports() {
  for pair in $PORTS; do
    if [ "$1" = follower ]; then old=${pair%:*} new=${pair#*:}; else old=${pair#*:} new=${pair%:*}; fi
    sed -i --follow-symlinks "/listen.\\(client\\|metrics\\)/I s/:$old\\b/:$new/g" "$(config)"
  done
}

# cutover FROM TO [FLAGS]
cutover() {
  from=$1 to=$2 self=$SELF
  shift 2
  # shellcheck disable=SC2016  # The shell of each command expands it.
  case $SELF in *[!A-Za-z0-9/._-]*) self='"$SELF"' ;; esac
  case " $* " in
    *" --abort "*) ;;
    *) everywhere check-host || fail "cannot run /etc/detcd/cutover on every host; run 'detcd shadow' there, or set DETCD_SSH" ;;
  esac
  scratch=$(mktemp -d)
  trap 'rm -r "$scratch"' EXIT
  # Ctrl-C rolls the switch back, so this script must outlast it.
  trap : INT
  {
    trap : INT
    result=0
    "$DETCD" migrate --from "$from" --to "$to" --cutover --stop-command "$self stop" --bind-during-stop \
      --start-command "$self start" "$@" 2>&1 || result=$?
    echo $result >"$scratch/result"
  } | tee -i "$scratch/log"
  if grep -q 'THE REPLAY HAS STOPPED\|the target \(already \)\?serves the clients' "$scratch/log"; then everywhere settle-host || true; fi
  return "$(cat "$scratch/result")"
}

export SELF
command=${1:-}
[ $# = 0 ] || shift
case $command in
  trial) exec "$DETCD" migrate --from "$PUBLIC" --to "$SHADOW" --wait "$@" ;;
  doctor) ETCDCTL_ENDPOINTS=$SHADOW exec "$DETCD" doctor "$@" ;;
  switch) cutover "$PUBLIC" "$SHADOW" "$@" ;;
  back) cutover "$SHADOW" "$FOLLOWER" "$@" ;;
  follow)
    everywhere check-follow-host
    everywhere follow-host
    # The leases at etcd would expire if the terminal's end stopped the replay.
    trap '' HUP
    exec "$DETCD" migrate --from "$SHADOW" --to "$FOLLOWER" --wait "$@"
    ;;
  stop) everywhere stop-host ;;
  start) everywhere start-host ;;
  check-host) ;;
  stop-host) stop ;;
  # A member that already runs at its public addresses is left alone.
  start-host)
    if is_follower; then stop; set_ports public; fi
    [ -z "$UNIT" ] || systemctl enable --quiet --no-reload "$UNIT"
    start
    ;;
  check-follow-host)
    if [ ! -e "$DATA_DIR/member/meta" ] || [ -e "$DATA_DIR/member/addresses-released" ]; then
      fail "detcd does not serve the clients of this host, so etcd keeps its addresses"
    fi
    [ -n "$CONFIG" ] || fail "etcd's client and metrics addresses are not all in one known file; see docs/migration.md#without-the-script"
    ;;
  # A follower is restarted too, because its configuration may name another directory now.
  follow-host)
    stop
    set_ports follower
    is_follower || fail "cannot change the ports in $(config); see docs/migration.md#without-the-script"
    start
    ;;
  # A cutover ends the trial, which must continue for as long as detcd is a shadow.
  settle-host)
    systemctl is-enabled --quiet detcd-trial || exit 0
    if [ -e "$DATA_DIR/member/addresses-released" ]; then
      systemctl restart detcd-trial && echo "detcd-trial was restarted, so the replay continues" >&2
    else
      systemctl disable --quiet --now detcd-trial
    fi
    ;;
  *) sed -n '2,/^set/p' "$SELF" | sed '$d; s/^# \{0,1\}//' >&2; exit 2 ;;
esac
