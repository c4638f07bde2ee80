# shellcheck shell=bash disable=SC2154  # .ci/run sets $work and $selected.
# The steps of .ci/run and .ci/nightly.

source .ci/tools.sh
target=$(realpath -m "${CARGO_TARGET_DIR:-target}") compat=server/tests/compat

# These make the compilers faster: huge pages for rustc's allocator, and no debugger information for Go, whose stack traces do
# not need it.
export MALLOC_CONF=${MALLOC_CONF:-thp:always,metadata_thp:always} GOFLAGS="-gcflags=all=-dwarf=false -ldflags=-w ${GOFLAGS:-}"

# task NAME LANE WHEN NEED..    runs the function task_NAME, unless a need has failed. STEP:PART is a part of a step.
# size VARIABLE MERGE NIGHT     sets a variable that the environment does not set.
#
# WHEN says which run has the task by default: merge, night, both, or - if it runs only on request or when it is needed.
# Lanes run concurrently, each in the order of this table:
#
#   main            the foreground
#   alone           the foreground, once every earlier task has ended. These tasks measure time.
#   setup           beside the first build
#   idle1, idle2    at low priority beside the tests and suites, which mostly wait; or the foreground, if `test` is not selected

size SERVER_BUILD debug release
size DIFFERENTIAL_SEED 1 "$(date +%Y%m%d)"
server=server
[ "$SERVER_BUILD" != debug ] || server=debug

task lint:format          main   merge
task packages             setup  -
task lint:files           setup  merge  packages
task lint:dependencies    setup  merge
task go                   setup  -
task kubernetes           setup  -
task s3                   setup  -
task patroni              setup  -      packages
task old_etcd             setup  -
task debug                main   -
task server               main   -
task etcd_client          main   -      packages
task test                 alone  merge  debug
task harness:build        idle1  -      packages
task lint:code            idle1  merge  packages
# After lint:code, which every run needs: the time by which that ends shows whether the seeded bugs still fit.
task sim:bugs             idle1  both   debug
  # At night, random seeds alone must find every seeded bug within its budget.
  size SEEDED_BUGS bugs mutants
task clients:embedding    idle1  both   etcd_client
task sim:seeds            idle2  both   debug
  size SIM_SEEDS 80 9500
  size SIM_FIRST 200 today
  size SIM_TWICE_EVERY 1 20
  size SIM_MINUTES 30 120
  size SIM_ALL_PROBES "" yes
task clients:suites       main   both   packages go kubernetes $server etcd_client
task alike                main   both   go debug $server
  size DIFFERENTIAL_REQUESTS 10000 200000
task migration            main   both   packages go s3 old_etcd debug $server
  size MIGRATION_CASES 18 300
task drill                main   both   packages go kubernetes patroni $server
  size DRILL short full
task harness:tests        main   both   debug harness:build
task robustness           alone  both   go debug $server
  size ROBUSTNESS_SCENARIOS '(EtcdTrafficDeleteLeases-ClusterOfSize1|Issue15220|Issue15271)' .
  size ROBUSTNESS_ROUNDS 1 9
task fuzz:targets         alone  both
  size FUZZ_SECONDS 3 600
task certificates         main   night  go $server
task loads                main   night  go $server
  size LOAD_CASES 9 140
task upgrade              main   night  go $server
task cutover              main   night  packages go kubernetes patroni old_etcd $server
  size CUTOVER_SWITCHES 10 10
task suites               main   night  go $server
task rights               main   night
  size RIGHTS_CASES 256 20000
task builds               main   night  debug
task chart                main   night  packages kubernetes $server
task book                 main   night
task cross                main   night
task tutorial             main   night  packages
task backup_sim           main   night
task cutover_sim          main   night
task last_copy            main   night
task power_cuts           main   night  packages $server
  size POWER_CUTS 3 20
task model                main   night
task robustness_controls  main   night  go debug
task systemd              main   night  packages $server
task node                 main   night  packages go kubernetes $server
task harness_speed        alone  night  harness:tests
task isolation            alone  night
task storage              alone  night  go
  size STORAGE_SCALE 0.01 0.01
task cpu                  alone  night  go
task soak                 alone  night  go kubernetes $server
  size SOAK_TIME 1h 1h
task mutants              main   night  packages
  # A third of the mutants, so that three nights cover them all.
  size MUTANTS "" "--shard $(($(date +%s) / 86400 % 3))/3 --sharding round-robin"
task server_mutants       main   night  packages

detcd=$target/$SERVER_BUILD/detcd bin=$target/clients old_etcd=$programs/old-etcd/usr/bin/etcd seed=$DIFFERENTIAL_SEED

# Leaves only dependencies and tools. Cargo compares timestamps, so it could mistake another checkout's build for this one's.
clean_cache() {
  local profile
  [ -d "$target" ] || return 0
  find "$target" -mindepth 1 -maxdepth 1 -regextype egrep ! -regex '.*/(debug|release|dist|programs|releases|debian-image)' -exec rm -rf {} +
  for profile in dev release dist; do
    [ -d "$target/${profile/dev/debug}" ] || continue
    cargo clean --locked --profile "$profile" --workspace
    cargo clean --locked --profile "$profile" --package detcd-etcd-client
    cargo clean --locked --profile "${profile/dist/release}" --manifest-path fuzz/Cargo.toml --workspace
  done
}

# quietly COMMAND..: omits the line that a suite prints for each passing assertion.
quietly() { "$@" | sed '/^ok/d'; }

task_packages() { installing "Debian packages" .ci/install "${selected[@]%:*}"; }

build_go() {
  local -x GOGC=400
  mkdir -p "$bin"
  go -C $compat/go build -o "$bin/" ./etcd ./etcdctl ./etcdutl ./peer ./alike
  go -C $compat/go test -c -o "$bin/" ./certificates ./clients ./console ./drill ./loads ./robustness ./rolling
  # Only fills Go's cache, from which etcd-suites/run.sh links its own copy.
  if wants clients; then go -C $compat/go test -c -tags e2e -o /dev/null go.etcd.io/etcd/tests/v3/common; fi
}

task_go() { building "etcd and the Go suites" build_go; }

with_kubernetes() { with_conda kubernetes kubernetes-{server,client,helm} -- "$@"; }
task_kubernetes() { installing "Kubernetes" with_kubernetes true; }

with_s3() { with_conda s3 seaweedfs -- "$@"; }
task_s3() { installing "SeaweedFS" with_s3 true; }

# With Debian's Python, because the user postgres may be unable to read another installation.
task_patroni() { installing "Patroni" python_packages /usr/bin/python3 patroni 'patroni[etcd3,psycopg3]==4.1.6'; }

task_old_etcd() { installing "Debian's etcd" .ci/install old-etcd; }

build_tests() { cargo test --no-run 2>&1 | tee "$work/executables"; }
task_debug() { building "the tests, the server and the simulator" build_tests; }

task_server() { building "the server ($SERVER_BUILD)" cargo build --profile "$SERVER_BUILD" -p detcd --bin detcd --examples; }

# These features need protoc. They change no dependency that the other crates share, so those are not rebuilt.
with_harness() { cargo "$1" --features detcd-harness-examples/etcd-client "${@:2}"; }
with_etcd_client() { cargo "$1" --features detcd-etcd-client-test/etcd-client "${@:2}"; }

task_etcd_client() { building "the etcd-client crate and its test" with_etcd_client build --profile test --example etcd_client; }
task_clients_embedding() { check "the examples of docs/embedding.md" with_etcd_client test --doc; }

task_harness_build() { building "the harness's tests" with_harness test --test harness --no-run; }
task_harness_tests() { check "applications against a simulated cluster" with_harness test --test harness; }

cargo_test() {
  grep -qs ' lo$' /proc/net/if_inet6 || skip_part "the IPv6 cases: no IPv6 on the loopback interface"
  # Without it, the first test binary that fails would hide the failures of the others.
  cargo test --no-fail-fast 2>&1 | tee "$work/cargo-test"
}

task_test() { check "cargo test" cargo_test; }

# The tests in server/tests/alone measure latency, so the idle lanes wait until they have run.
await_latency_tests() { until [ -e "$work/test.ended" ] || grep -qs '^ *Running tests/server/' "$work/cargo-test"; do sleep 1; done; }

install_packages() {
  unshare --mount --net --ipc --pid --fork true || skip "cannot create namespaces"
  server/dist/deb_test.sh "$work/packages"
}

# Each suite has its own ports. The suites are in three groups, because they become unreliable if all share two cores. On a
# saturated machine, the debug server cannot renew the 5,000 leases of a Go client in time.
client_suites() {
  local clients=("$compat/clients/run.sh" "$bin" "$detcd" "$target/debug/examples/etcd_client")
  spawn check "clients of one member" quietly "${clients[@]}" 1 13810
  spawn check "clients of three members" quietly "${clients[@]}" 3 13850
  spawn check "clients over mTLS" quietly $compat/tls/run.sh "$bin/etcdctl" "$detcd" 13890
}

heavy_suites() {
  spawn check "the console in Chromium" "$bin/console.test" -detcd "$detcd"
  # The other tests of this suite wait for minutes. `.ci/nightly suites` runs them all.
  spawn check "etcd's common suite, the fast tests" env E2E_TEST_MINIMAL=true $compat/etcd-suites/run.sh "$detcd" "$bin" common \
    -test.run '^Test(Alarm|Auth[^o]|Compact|Endpoint|Hash|KV|Lease|MemberList|Role|Status|Txn|User|Wait|Watch)'
}

operator_suites() {
  spawn check "responses of one member match etcd's" quietly $compat/alike/run.sh "$bin" "$detcd" 1 14190
  spawn check "responses of three members match etcd's" quietly $compat/alike/run.sh "$bin" "$detcd" 3 14390
  spawn check "snapshot files, from etcd and back" quietly $compat/etcdutl/run.sh "$bin" "$detcd" 13990
  spawn check "membership changes" quietly $compat/membership/run.sh "$bin/etcdctl" "$detcd" 14090
  spawn check "startup with kubeadm's flags and ETCD_* variables" quietly $compat/kubeadm/run.sh "$bin/etcdctl" "$detcd" 14790
  spawn check "Kubernetes" with_kubernetes $compat/kubernetes/run.sh "$detcd" 14890
}

task_clients_suites() {
  check "the README's first commands" $compat/readme/run.sh "$detcd"
  check "Debian packages are reproducible" $compat/packages/build.sh "$detcd" "$work/packages"
  check "Debian packages: install, run, remove and purge" install_packages
  concurrently client_suites
  concurrently heavy_suites
  concurrently operator_suites
  # Its ten concurrent runs saturate two cores, which makes the logins of other suites time out.
  check "detcd ctl and detcd util match etcdctl and etcdutl" $compat/ctl/run.sh "$bin" "$detcd" 14590
  check "a rolling restart under load" "$bin/rolling.test" -test.v -from "$detcd" -to "$detcd"
}

task_certificates() {
  check "certificate verification matches etcd's" \
    "$bin/certificates.test" -detcd "$detcd" -etcd "$bin/etcd" -etcdctl "$bin/etcdctl" -seed "$seed"
}

task_alike() {
  check "responses to random requests match etcd's" "$target/debug/differential" --detcd "$detcd" --etcd "$bin/peer" --dir "$work" \
    --requests "$DIFFERENTIAL_REQUESTS" --seed "$seed"
}

task_loads() {
  check "concurrent loads complete within the memory budget, with etcd's results" \
    "$bin/loads.test" -detcd "$detcd" -control "$bin/etcd" -seed "$seed" -cases "$LOAD_CASES"
  check "bystanders over fast, slow and distant links" "$bin/loads.test" -test.v -test.run TestLinks -detcd "$detcd" -compare "$bin/etcd"
}

migration_suites() {
  local server_tests
  server_tests=$(sed -n 's/^ *Executable tests.server.main.rs (\(.*\))$/\1/p' "$work/executables" | xargs realpath)
  spawn check "conversion of etcd's data directories" $compat/takeover/run.sh "$bin" "$detcd" "$old_etcd"
  spawn check "the manual's runbooks" $compat/runbooks/run.sh "$bin" "$detcd"
  spawn check "backups to S3" with_s3 $compat/s3/run.sh 15090 \
    env -C server "$server_tests" backup:: --skip backup::damage --skip backup::salvage --test-threads "${RUST_TEST_THREADS:-6}"
}

task_migration() {
  concurrently migration_suites
  check "detcd migrate under faults" "$target/debug/differential" migrate --detcd "$detcd" --etcd "$bin/etcd" \
    --etcdutl "$bin/etcdutl" --old-etcd "$old_etcd" --cases "$MIGRATION_CASES" --seed "$seed"
}

task_robustness() {
  check "etcd's robustness suite" $compat/robustness/run.sh "$detcd" "$bin" -test.count "$ROBUSTNESS_ROUNDS" \
    -test.run "/$ROBUSTNESS_SCENARIOS"
}

# The debug build, because a release build takes longer than it saves.
task_sim_seeds() { check "$SIM_SEEDS seeds" .ci/sim seeds "$target/debug/detcd-sim" "$SIM_SEEDS" "$SIM_MINUTES"; }

# The model is built from the sources that the simulator has patched.
seeded_bugs() {
  ! is_past_minute 27 || skip "this machine is too slow for it; run .ci/run $task"
  "$target/debug/detcd-sim" "$SEEDED_BUGS" && .ci/sim model "$target"
}
task_sim_bugs() { check "the simulator and the exhaustive model find every seeded bug" seeded_bugs; }

fuzz() { .ci/fuzz test "$target" && .ci/fuzz run "$target" "$FUZZ_SECONDS"; }
task_fuzz_targets() {
  # It takes five minutes.
  if is_past_minute 38; then
    check "fuzzing" skip "this machine is too slow for it; run .ci/run $task"
    check "clippy of fuzz/" cargo clippy --manifest-path fuzz/Cargo.toml --target-dir "$target" --all-targets -- -D warnings
  else
    check "clippy of fuzz/, the corpus, the large inputs, and $FUZZ_SECONDS s of each target" fuzz
  fi
}

task_lint_format() {
  check "rustfmt" cargo fmt --all --check
  check "rustfmt of fuzz/" cargo fmt --manifest-path fuzz/Cargo.toml --check
}

task_lint_files() {
  check "linters for C, Go, Python, shell and JavaScript" .ci/lint-scripts
  check "CI's own scheduling and reporting" quietly .ci/self-test
  check "systemd units" $compat/packages/units.sh
  check "the manual builds with mdBook" with_conda pages mdbook -- mdbook build docs --dest-dir "$target/book"
}

# A build takes five minutes, so conda-forge's package is preferred.
with_cargo_deny() {
  if command -v cargo-deny >/dev/null || from_conda deny cargo-deny=0.19; then
    PATH=$PATH:$programs/deny/bin "$@"
  else
    with_crate cargo-deny 0.20.2 "$@"
  fi
}

# The advisory database is a Git repository, which package registries do not mirror.
check_advisories() {
  cargo deny check advisories 2>"$work/advisories" && return
  ! grep -q "failed to fetch advisory database" "$work/advisories" || skip "cannot fetch the advisory database"
  cat "$work/advisories"
  return 1
}

task_lint_dependencies() {
  # cargo-deny also reads the crates that only other platforms need.
  installing "cargo-deny" with_cargo_deny cargo fetch --locked --quiet
  check "licences, bans and sources" with_cargo_deny cargo deny --offline check licenses bans sources
  check "security advisories" with_cargo_deny check_advisories
}

with_every_feature() { with_harness "$1" --features detcd-etcd-client-test/etcd-client --workspace "${@:2}"; }

# Reuses what clippy has checked. That takes the variables that `cargo clippy` sets, and an example, which enables the features
# of the dev-dependencies. The other programs are named like their libraries, so `cargo doc` never includes them.
build_rustdoc() {
  RUSTC_WORKSPACE_WRAPPER=$(rustc --print sysroot)/bin/clippy-driver CLIPPY_ARGS=-Dwarnings__CLIPPY_HACKERY__ RUSTDOCFLAGS="-D warnings" \
    with_every_feature doc --no-deps --lib --bin differential --bin harness-speed --example load
}

task_lint_code() {
  check "clippy" with_every_feature clippy --all-targets -- -Dwarnings
  check "rustdoc" build_rustdoc
  check "detcd with only the feature embed" cargo check -p detcd --no-default-features --features embed
  # A build of the whole workspace unifies features, which hides one that a crate does not request.
  check "the simulator without the other crates' features" cargo check -p detcd-sim
  check "go vet" env GOGC=400 .ci/lint-scripts vet
}

# build_release COMMIT [CARGO_FLAG..]: by default a debug build, in releases/COMMIT of the target directory.
build_release() {
  local tree=$target/releases/$1
  mkdir -p "$tree"
  git archive "$1" | tar -x -C "$tree"
  env -C "$tree" CARGO_TARGET_DIR=target cargo build --locked --bin detcd "${@:2}"
}

# upgrade_from COMMIT [OPTION..]
upgrade_from() {
  building "release $1" build_release "$1"
  check "a rolling upgrade from $1 and back, under load" \
    "$bin/rolling.test" -test.v -from "$target/releases/$1/target/debug/detcd" -to "$detcd" "${@:2}"
}

task_upgrade() {
  upgrade_from 1cb1e23
  upgrade_from bfecb36e -format=2
  upgrade_from c29e6e2c -format=3
  upgrade_from 557aa09f -format=4
}

# build_package TREE BINARY NAME: the package stays in the target directory, so that a failed drill can be replayed.
build_package() {
  # An exported tree has no commit to take the date from.
  SOURCE_DATE_EPOCH=$(date +%s) DPKG_DEB_COMPRESSOR_TYPE=none "$1/server/dist/deb.sh" "$2" "$work/$3"
  install -D -m 644 "$work/$3"/detcd_*.deb "$target/drill/$3.deb"
}

# drill [OPTION..]
drill() {
  unshare --mount --net --ipc --pid --fork --mount-proc ip link add type veth || skip "cannot create namespaces"
  build_package . "$detcd" new
  with_kubernetes $compat/drill/run.sh "$bin/drill.test" "$programs" "$target/drill/new.deb" -seed "$seed" "$@"
}

task_drill() {
  local old=$target/releases/557aa09f
  if [ "$DRILL" = short ]; then
    check "from the package to a recovered cluster" drill
  else
    building "release 557aa09f" build_release 557aa09f
    # That release's deb.sh fails if a locally installed compiler puts its libgcc_s before Debian's.
    LD_LIBRARY_PATH=/usr/lib/$(uname -m)-linux-gnu building "its package" build_package "$old" "$old/target/debug/detcd" old
    check "from 557aa09f to a recovered cluster, with each disaster twice" drill -full -old "$target/drill/old.deb"
  fi
}

# build_etcd_3_6 VERSION: neither Debian nor conda-forge packages it.
build_etcd_3_6() {
  mkdir "$programs/etcd-3.6" && cd "$programs/etcd-3.6" && go mod init etcd && go get "go.etcd.io/etcd/server/v3@$1" &&
    go build -o etcd go.etcd.io/etcd/server/v3
}

task_cutover() {
  local etcd
  building "etcd 3.6" provide etcd-3.6 v3.6.15 build_etcd_3_6 v3.6.15
  for etcd in "$old_etcd" "$programs/etcd-3.6/etcd" "$bin/etcd"; do
    check "from $("$etcd" --version | head -n 1) to detcd and back" drill -etcd "$etcd" -switches "$CUTOVER_SWITCHES"
  done
}

task_builds() {
  # Without --examples, which would enable the features of the dev-dependencies.
  building "the server (release)" cargo build --release -p detcd --bin detcd
  building "the simulator (release)" cargo build --release -p detcd-sim
  check "debug and release simulators agree on 20 seeds" .ci/sim compare "$target"/{debug,release}/detcd-sim
  building "the fuzz targets, with cargo-fuzz" with_crate cargo-fuzz 0.13.2 cargo fuzz build -s none
}

task_rights() {
  check "RBAC properties, $RIGHTS_CASES cases" env PROPTEST_CASES="$RIGHTS_CASES" cargo test --test modules -- auth
}

# mutate engine|server
mutate() {
  check "the tests detect the $1's mutants (${MUTANTS:-all})" with_crate cargo-mutants 27.1.0 .ci/mutants/run "$1" "$target/mutants"
}
task_mutants() { mutate engine; }
task_server_mutants() { mutate server; }

# Not before a merge, because Helm's and Kubernetes' packages take minutes to build.
task_chart() {
  check "go vet" go -C $compat/chart vet .
  check "the Helm chart renders valid manifests" go -C $compat/chart test -count=1 .
  check "the chart's restore in three zones" with_kubernetes $compat/zones/run.sh "$detcd" 14910
}

task_book() { check "the manual builds with the pinned mdBook" with_crate mdbook 0.5.4 mdbook build docs --dest-dir "$target/book"; }

# .ci/cross exits with 0 if it skips a step, and prints the step and the reason.
cross() {
  .ci/cross | tee "$work/cross"
  sed -n 's/^SKIPPED:\? *//p' "$work/cross" >>"$CI_SKIP_FILE"
}

task_cross() { check "other platforms and the release workflow" cross; }

task_isolation() { check "latency beside heavy clients" cargo bench -p detcd --bench isolation; }

# The benchmarks fail on errors, not on figures.
task_storage() { check "the storage benchmark" cargo bench -p detcd --bench storage -- --etcd "$bin/peer" --scale "$STORAGE_SCALE"; }

# This step also runs the build that goes into packages.
task_cpu() {
  building "the server (dist)" cargo build --profile dist -p detcd --bin detcd
  building "the benchmark" go -C $compat/go build -o "$bin/" ./bench go.etcd.io/etcd/v3/tools/benchmark
  check "the benchmark's statistics" go -C $compat/go test ./bench
  check "one round of the comparison with etcd" \
    "$bin/bench" -detcd "$target/dist/detcd" -etcd "$bin/peer" -benchmark "$bin/benchmark" -dir "$target" -rounds 1 -cpu-rounds 1
}

task_harness_speed() {
  check "2,000 seeds of each harness example" cargo run --release -p detcd-harness-examples --features etcd-client
}

task_tutorial() { check "the tutorial of docs/testing-applications.md" sim/harness/examples/tutorial.sh; }

# in_parts VARIABLE SEEDS TEST: uses every core.
in_parts() {
  for ((first = 0; first < $2; first += 100)); do echo "$first..$((first + 100))"; done |
    xargs -P "$(nproc)" -I '{}' env "$1={}" cargo test --quiet --test simulation -- "$3"
}

task_backup_sim() {
  check "the lease standby under faults" in_parts STANDBY_SEEDS 1000 standby
  check "the archiver under faults" in_parts ARCHIVE_SEEDS 2000 under_faults
}

task_cutover_sim() { check "cutovers under faults" in_parts CUTOVER_SEEDS 2000 no_fault_makes; }

task_last_copy() {
  check "every file and sector of a lone member and its archive" env DETCD_SWEEP=all cargo test --test server backup::salvage
  check "the largest value is read back" cargo test --test modules -- --ignored limits::
  check "backups to MinIO behind nginx" with_conda minio minio-server nginx -- $compat/s3/minio.sh 15090 \
    cargo test --test server -- backup:: --skip backup::damage --skip backup::salvage
}

task_power_cuts() {
  building "the power-cut suite" go -C $compat/go test -c -o "$bin/" ./powercut
  check "power cuts, and full and read-only volumes, on ext4, XFS and btrfs" \
    "$bin/powercut.test" -detcd "$detcd" -seed "$seed" -cuts "$POWER_CUTS"
}

task_model() { check "the exhaustive model, with three terms" cargo run --release -p detcd-model -- 3 1; }

# build_seeded_server BUG
build_seeded_server() {
  # This writes the patched sources.
  "$target/debug/detcd-sim" bugs "$1"
  RUSTC_WORKSPACE_WRAPPER=$PWD/sim/seeded-bugs/rustc-wrapper DETCD_PATCHED_SOURCES=$target/seeded-bugs \
    cargo build --workspace --profile test --example seeded_bugs --bin detcd
  mv "$target/debug/detcd" "$work/seeded-detcd"
  # This puts the ordinary binary back.
  cargo test --no-run
}

# rejects_seeded_bug BUG SCENARIO
rejects_seeded_bug() {
  if DETCD_SEEDED_BUG=$1 $compat/robustness/run.sh "$work/seeded-detcd" "$bin" -test.run "/$2" -test.count 10 -test.failfast; then return 1; fi
  grep -m 1 -o 'watch: Failure: broke .*' "$bin/robustness/log"
}

task_robustness_controls() {
  check "etcd passes it" $compat/robustness/run.sh "$bin/etcd" "$bin"
  building "the server with seeded bugs" build_seeded_server watch_back_in_time
  check "a seeded watch bug fails it" rejects_seeded_bug watch_back_in_time Issue20221
}

# etcd_suite NAME [GO_TEST_FLAG..]
etcd_suite() { "${network[@]}" $compat/etcd-suites/run.sh "$detcd" "$bin" "$@"; }

# The suites use the same ports, so they run concurrently only if each can have a network namespace.
etcd_suites() {
  local suite network=()
  if unshare --net ip link set lo up 2>/dev/null; then
    # Go cannot download modules inside the namespace.
    for suite in common e2e; do building "etcd's $suite suite" etcd_suite "$suite" '-test.run=^$'; done
    network=(unshare --net sh -c 'ip link set lo up && exec "$@"' sh)
  fi
  for suite in common e2e; do ${network:+spawn} check "etcd's $suite suite" etcd_suite "$suite"; done
}

task_systemd() { check "the README and one host under systemd" $compat/systemd/run.sh "$detcd"; }

task_node() {
  # Under emulation, debug members do not become ready in time.
  building "release 557aa09f" build_release 557aa09f --release
  check "the image, kubeadm and the chart on a Kubernetes node" with_kubernetes with_conda coredns coredns -- \
    $compat/node/run.sh "$bin/drill.test" "$programs" "$bin" "$detcd" "$target/releases/557aa09f/target/release/detcd"
}

# This step fails on errors and lost writes, not on figures.
task_soak() {
  building "the benchmark" go -C $compat/go build -o "$bin/" ./bench
  check "kube-apiserver on detcd and etcd, with faults" with_kubernetes \
    "$bin/bench" -detcd "$detcd" -etcd "$bin/etcd" -dir "$target" -soak "$SOAK_TIME" -chart "$target/soak.svg"
}

task_suites() { concurrently etcd_suites; }
