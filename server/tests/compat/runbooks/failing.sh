#!/usr/bin/env bash
# Pastes each runbook block into a shell without `set -e`, once for each of its steps, with mocks that make that step fail.
# No later step may run, apart from the read-only checks in HARMLESS. Nothing may change before a restore has succeeded.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../../../..") work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
HARMLESS='^detcd ctl .* endpoint status'

mkdir -p "$work"/{bin,target/debug,target/release,data/member,detcd-cluster,etc/default}
touch "$work/detcd-cluster/admin.env"
echo ETCD_CERT_FILE=member.crt >"$work/etc/default/etcd"
cat >"$work/mock" <<'MOCK'
#!/bin/bash
echo "${0##*/} $*" >>steps
[ "$(wc -l <steps)" != "$FAILING_STEP" ] || exit 1
echo ETCD_MOCK=1
MOCK
chmod +x "$work/mock"
for program in cargo chown cp curl detcd dpkg etcd etcdctl etcdutl install ls mv rm rmdir sed systemctl; do ln -s ../mock "$work/bin/$program"; done
for profile in debug release; do ln -s ../../mock "$work/target/$profile/detcd"; done
cat "$root/README.md" "$root"/docs/*.md >"$work/manual"
cd "$work"

# paste_block COMMANDS FAILING_STEP
paste_block() {
  : >steps
  PATH=$work/bin:$PATH DATA_DIR=data CLUSTER=m1=url ARCHIVE=archive PUBLIC_KEY=key ETCDCTL_ENDPOINTS=url FAILING_STEP=$2 \
    bash -c "$1"$'\nwait' >/dev/null || true
}

mapfile -t names < <(sed -n 's/.*<!-- runbook: \(.*\) -->/\1/p' manual)
for name in "${names[@]}"; do
  # Members that are started in the background are independent of each other, so only the steps before them can fail.
  commands=$(sed -n "/<!-- runbook: $name -->/,/^ *\`\`\`\$/p" manual | sed '1,2d; $d; s#/etc/#etc/#g')
  paste_block "$commands" 0
  count=$(wc -l <steps)
  if grep -q ' &$' <<<"$commands"; then count=$(grep -c '^cargo ' steps || true); fi
  if grep -Eq '^(detcd|detcd recover|etcdutl snapshot) restore' <(tail -n +2 steps); then
    echo "FAILED: runbook $name runs \`$(head -n 1 steps)\` before its restore"
    exit 1
  fi
  for ((step = 1; step <= count; step++)); do
    paste_block "$commands" "$step"
    if later=$(tail -n +$((step + 1)) steps | grep -Ev "$HARMLESS"); then
      printf 'FAILED: after "%s" fails, runbook %s runs\n%s\n' "$(sed -n "${step}p" steps)" "$name" "$later"
      exit 1
    fi
  done
  if grep -Eq '^(detcd|etcd) --name' <(head -n 1 steps); then
    echo "FAILED: runbook $name starts a member without checking that it was restored"
    exit 1
  fi
done
echo "ok failing steps"
