# The steps of .ci/run, which sources this file. The function step_NAME is the step NAME.
# shellcheck shell=bash disable=SC2154 # .ci/run sets all, chosen, target, optimised and logs.

# Each line has the name of a step, its lane, the programs that it needs, and what it checks. The lanes are:
#   early    needs no build, and ends the run if it fails
#   source   needs no build, and runs beside the others
#   first    uses the build of the README's `cargo test`
#   side     mostly waits and tolerates a busy machine, so several run at once, each in its own network namespace or
#            containers. The longest come first.
#   wait     needs real clusters to respond in time, so these steps run one at a time, and before all others get a core
#   compute  only computes, and runs beside those that wait. It may hold cargo's lock, so those never call cargo.
#   alone    measures times of the programs, so nothing runs beside it
#   last     makes a build of its own, when all other steps are done
# shellcheck disable=SC2034 # .ci/run reads it.
STEPS="\
format      | early   | python3                          | the formatting of Rust, and the size and the circles of the source
ci-test     | early   | python3 git                      | the selection of steps, the cache, and what builds contain and share
test        | first   |                                  | cargo test: the crates of the product, the checker, and real clusters
docs        | first   |                                  | the part of cargo test that checks the links and the Rust code of pages
protos      | source  | venv git                         | the linter of the protos, and their compatibility with the latest release
licences    | source  |                                  | the licences, bans and sources of dependencies
lint        | source  | venv git                         | linters and type checkers on new files of the other languages
advisories  | source  | git                              | no dependency has a known vulnerability
workflows   | source  |                                  | the hosted workflows are valid, and run every step
lint-test   | source  | venv git                         | each linter and type checker finds a mistake on purpose
packages    | source  |                                  | the crates can be packaged
stubs       | source  | venv javac g++                   | stubs for Java, C++ and Python compile, as the gRPC guide generates them
sdk-python  | side    | venv ip                          | the SDK for Python
web         | side    | venv chromium nginx haproxy curl jq ip openssl | the HTTP API, the console in a browser, and the proxies
site        | side    | venv chromium git javac ip       | the manual as a site: links, references, and search in a browser
guides      | side    | venv git jq ip nginx             | the programs of the manual, and the commands of the gRPC guide
documented  | side    | venv javac ip curl jq patch ps   | the programs, commands and files that the docs of the latest release show
tutorial    | side    | python3 strip git ip jq ps       | the commands of the quick start, the tutorial and the README
compose     | side    | venv chromium strip git curl javac node | the composed cluster, in Docker, with every kind of client
sdk-java    | side    | python3 javac ip                 | the SDK for Java
sdk-go      | side    | venv ip                          | the SDK for Go
sdk-js      | side    | python3 ip                       | the SDK for JavaScript
example     | wait    |                                  | the tests of the example service
elections   | wait    | venv git ip nft javac node       | every SDK has one leader despite faults, tenure why explains each change, and the guard works
election-faults | wait | venv git ip nft javac node haproxy nginx | elections of every client, over every route, through every fault of the cluster
guard       | wait    | python3 javac node               | 1,000 kills for each SDK, and the election matrix, with tenure guard
stored-data | wait    |                                  | the data directories and backups of each release open whole
sdks        | wait    | venv ip javac node openssl       | all five SDKs behave alike in the same scenes
storage     | wait    | python3 mkfs.ext4 strace         | a few rounds of each layer of the storage campaign
abuse       | wait    |                                  | a few attacks of careless clients
bench       | wait    |                                  | tenure-bench reports what it promises
kube        | wait    | venv                             | kubectl and the Python client of Kubernetes
kube-rs     | wait    | venv ip nft                      | elections with the crates for kube-rs, also under faults
postgresql  | wait    | venv haproxy ip curl             | a failover of PostgreSQL, the address of an elected leader, and fencing
patroni     | wait    | venv haproxy ip curl             | the suite of Patroni passes on Tenure, and a cluster moves from etcd
kubernetes  | wait    | venv haproxy ip nft              | a real control plane and real kubelets keep their Leases in Tenure
chart       | wait    | python3 git                      | the Helm chart on real pods, with leaders and standbys running throughout
chaos       | wait    | venv ip nft javac node           | a few scenarios of faults, on hosts of their own
operations  | wait    | faketime openssl promtool        | backups, recoveries and monitoring
upgrades    | wait    | venv git javac node              | upgrades under load, from the real server of the latest release
compose-upgrade | wait | python3 strip git curl        | the Compose cluster of the latest release keeps its leases when its checkout is updated
tools       | wait    | venv faketime ip mkfs.ext4 ps    | the ignored tests that take long or need a tool or a privilege
runbook     | wait    | strip                            | the commands of the runbook, in Docker
install     | wait    | strip                            | the unit, the Debian package, the chart and the maintenance of a cluster, in Docker
simulation  | compute |                                  | whole clusters in simulated time: 10 seeds of each mode, from the commit
safety-bugs | compute |                                  | the mistakes on purpose that break G1 to G6, or apply a write twice, are found
campaign    | compute |                                  | 10 more seeds of each mode, and fixed ones that reach every situation
bugs        | compute |                                  | every mistake on purpose is found
table       | compute | python3 git                      | the lease table behaves like that of earlier commits, under every cluster version
model       | compute |                                  | every state of the protocol, within bounds
fuzz        | compute |                                  | every corpus of the fuzzer, and mutations of it
clippy      | compute |                                  | the linter of Rust
rustdoc     | compute |                                  | the documentation of the crates has no warning
timed       | alone   | venv ip nft javac node           | the process tests whose subject is time, and short leases in every SDK
readme      | last    | python3 ip                       | the first command of the README, built as users build it
release     | last    | python3 ip                       | the same command with --release
crates      | last    | ip                               | the packaged crates install without our lock file, and grant a lease
downloads   | last    | python3 ip ps dpkg-architecture  | .ci/release builds the files of a release, and they run the quick start
image       | last    |                                  | the Dockerfile compiles, its programs work, and Compose builds with the containerd image store"

# The steps of a run without arguments. The others are the long steps. docs/decisions/test-steps.md says why.
# shellcheck disable=SC2034 # .ci/run reads it.
GATE_STEPS="format test lint protos packages licences workflows ci-test sdk-python documented tutorial sdk-java \
sdk-go sdk-js example elections stored-data simulation safety-bugs clippy"
# The number of steps of the lane `side` that run at once.
# shellcheck disable=SC2034 # .ci/run reads it.
SIDE_BY_SIDE=2
# The steps that need more of the internet than registries of packages. They run only when they are named.
# shellcheck disable=SC2034 # .ci/run reads it.
ONLINE_STEPS="advisories"
# The steps of `quick`. None of them needs an optimised build.
# shellcheck disable=SC2034 # .ci/run reads it.
QUICK_STEPS="test format protos licences workflows clippy rustdoc"

# Installs the packages of Debian for those of these programs that are missing.
install_programs() {
    local program missing=()
    local -A packages=(
        [cc]="gcc libc6-dev" [chromium]="chromium fonts-dejavu-core" [ip]=iproute2 [javac]=default-jdk-headless
        [mkfs.ext4]=e2fsprogs [nft]=nftables [nginx]=nginx-light [node]=nodejs [promtool]=prometheus [ps]=procps
        [strip]=binutils [dpkg-architecture]=dpkg-dev
    )
    for program; do
        if [ "$program" = venv ]; then
            python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3-venv)
        elif ! command -v "$program" >/dev/null; then
            read -ra program <<<"${packages[$program]:-$program}"
            missing+=("${program[@]}")
        fi
    done
    sdk-tests/need-packages.sh "${missing[@]}"
}

# Prints what chosen steps would otherwise make for themselves from the packages of Debian, the source or the programs.
preparations() {
    local name
    if [ "$1" = packages ]; then
        for name in compose compose-upgrade tutorial runbook install; do
            if is_chosen "$name"; then echo base-image && break; fi
        done
    elif [ "$1" = source ]; then
        if is_chosen kube-rs || is_chosen install; then echo kube-clients; fi
    else
        if is_chosen runbook || is_chosen install; then echo debs; fi
    fi
}

step_base_image() { timeout 1200 bash -euo pipefail -c '. tests/docker/common.sh; need_docker; need_base_image'; }
step_debs() { timeout 2400 bash -euo pipefail -c '. tests/docker/common.sh; need_docker; need_debs'; }
step_kube_clients() { cd tests/kube-clients && cargo build --quiet --locked --target-dir "$target/kube-clients"; }

# Prints the targets of cargo whose tests a step runs with `built`.
tests_of() {
    case $1 in
    abuse | chaos | kube | operations | storage) echo "--test=$1" ;;
    example) echo --test=service ;;
    stored-data | upgrades) echo --test=operations ;;
    bench) echo --test=benchmark --bin=tenure-bench ;;
    kube-rs) echo --test={kube,chaos} ;;
    tools | timed) echo --test={cli,cluster,sdk,operations} ;;
    safety-bugs | bugs) echo --test=rules ;;
    model) echo --test=exhaustive ;;
    fuzz) echo --test={wire,corpora} ;;
    esac
}

# Builds the optimised programs, and the tests of the chosen steps. A test brings the programs of its package along.
step_programs() {
    local name tests programs=(tenure tenured tenured-failpoints candidate previous-release example-service)
    tests=$(for name in $chosen; do tests_of "$name"; done)
    # One command keeps both cores busy while the server compiles.
    # shellcheck disable=SC2086 # The list is split into its names.
    tests/cargo build --quiet --locked --workspace --examples "${programs[@]/#/--bin=}" $tests \
        --message-format json-render-diagnostics >"$logs/libraries.json"
    # shellcheck disable=SC2086 # The list is split into its names.
    [ -z "$tests" ] || tests/cargo test --locked --workspace --no-run $tests 2>&1 | tee "$logs/built"
}

# built NAME ARGUMENT... runs a test program that step_programs has built.
built() {
    local program
    program=$(sed -n "s|^ *Executable .*(\(.*/$1-[0-9a-f]*\))$|\1|p" "$logs/built")
    timeout 3000 "${program:?$1 is not built: add it to tests_of}" "${@:2}"
}

# from_conda_forge PACKAGE=VERSION... installs packages, and puts their programs first on the PATH.
from_conda_forge() {
    local prefix=$target/tools-${1/=/-}
    # Steps of two lanes may need the same package.
    (
        flock 9
        [ -d "$prefix/bin" ] || micromamba create --yes --quiet --channel conda-forge --prefix "$prefix" "$@" >/dev/null
    ) 9>"$prefix.lock" || return
    PATH=$prefix/bin:$PATH
}

step_test_build() { timeout 3000 cargo test --locked --no-run; }
step_test() { timeout 3000 cargo test --locked --no-fail-fast; }

step_docs() {
    timeout 3000 cargo test --locked --test docs --test architecture
    timeout 3000 cargo test --locked --doc
}

step_format() {
    cargo fmt --all -- --check
    cargo fmt --manifest-path tests/kube-clients/Cargo.toml -- --check
    python3 tests/measure_code.py --check
}

step_protos() {
    python3 -m venv "$target/tools"
    "$target/tools/bin/pip" install --quiet --disable-pip-version-check buf-bin==1.75.0
    "$target/tools/bin/buf" lint proto
    rm -rf "$logs/released-protos" && mkdir "$logs/released-protos"
    git archive "$(tail -n 1 tests/releases | cut -d ' ' -f 1):proto" | tar -x -C "$logs/released-protos"
    "$target/tools/bin/buf" breaking proto --against "$logs/released-protos"
}

step_packages() {
    local published=(proto names text lease kube gateway console client server cli)
    cargo package --locked --no-verify --allow-dirty --quiet "${published[@]/#/--package=tenure-}"
}

cargo_deny() {
    # conda-forge has the program ready; cargo needs minutes to compile it.
    if ! from_conda_forge cargo-deny=0.19.0; then
        cargo install --quiet --locked --root "$target/tools" cargo-deny@0.19.0
        PATH=$target/tools/bin:$PATH
    fi
    cargo-deny --locked check "$@"
}

step_licences() { cargo_deny bans licenses sources; }
step_advisories() { cargo_deny advisories; }

step_workflows() {
    local hosted
    from_conda_forge actionlint=1.7.12
    actionlint .github/workflows/*.yml
    hosted=$(sed -nE 's,^ *- (steps:|run: \.ci/run) ([a-z -]+)$,\2,p' .github/workflows/*.yml | tr ' ' '\n' | sort)
    if ! diff <(printf '%s\n' "${all[@]}" | sort) - <<<"$hosted"; then
        echo "each step must be in one job of .github/workflows: add those with <, and remove those with >" >&2
        return 1
    fi
}

step_ci_test() { timeout 900 python3 -B -m unittest discover --start-directory tests/ci; }
step_lint() { .ci/lint; }
step_lint_test() { .ci/lint-test; }

step_documented() {
    need_grpcurl
    need_helm
    timeout 900 tests/documented/test.sh
}

step_tools() {
    local name outcome=0
    for name in cli cluster sdk operations; do
        built "$name" --ignored --skip ::timed_ --skip ::older_release || outcome=1
    done
    return "$outcome"
}

step_upgrades() {
    local server outcome=0
    server=$("$optimised/previous-release")
    built operations --ignored ::older_release || outcome=1
    timeout 900 sdk-tests/elections.py --tenured "$server" shutdown pause || outcome=1
    return "$outcome"
}

step_kube_rs() {
    local name outcome=0
    for name in kube chaos; do built "$name" --ignored || outcome=1; done
    return "$outcome"
}

step_timed() {
    local name outcome=0
    for name in cli cluster sdk operations; do built "$name" --ignored --test-threads 1 ::timed_ || outcome=1; done
    timeout 900 sdk-tests/short_leases.py || outcome=1
    return "$outcome"
}

step_elections() {
    local apps=$target/election-apps
    rm -rf "$apps"
    timeout 900 sdk-tests/elections.py --apps "$apps"
    timeout 900 sdk-tests/election_faults.py --apps "$apps" --route=direct \
        --client={rust,python,go,js,java,elect,exec} follower-partitioned
    timeout 900 sdk-tests/endings.py --apps "$apps"
    timeout 900 sdk-tests/guard.py --apps "$apps"
}

step_guard() {
    local apps=$target/guard-apps
    rm -rf "$apps"
    timeout 3600 sdk-tests/guard.py --apps "$apps" --kills 1000 --client={rust,python,go,js,java} kills
    timeout 900 sdk-tests/guard.py --apps "$apps" --kills 100 --client={python-asyncio,elect} kills
    timeout 900 sdk-tests/elections.py --apps "$apps" --guard
}

step_storage() { built storage; }
step_abuse() { built abuse; }
step_table() { timeout 3000 tests/table/compare.py; }
step_bench() { built tenure_bench && built benchmark; }
step_sdk_python() { timeout 900 sdk/python/test.sh; }
step_sdk_go() { timeout 900 sdk/go/test.sh; }
step_sdk_js() { timeout 900 sdk/js/test.sh; }
step_sdk_java() { timeout 900 sdk/java/test.sh; }
step_sdks() { timeout 900 sdk-tests/behave.py && timeout 900 sdk-tests/standby.py; }
step_election_faults() { timeout 3000 sdk-tests/election_faults.py && timeout 900 sdk-tests/silent_node.py; }
step_example() { TENURED=$optimised/tenured built service; }
step_web() { timeout 900 tests/web/test.sh; }
step_kube() { built kube; }
step_postgresql() { timeout 1200 tests/postgresql/test.sh; }
step_patroni() {
    timeout 900 tests/postgresql/test.sh move && timeout 1200 tests/postgresql/test.sh nodes &&
        timeout 3600 tests/postgresql/patroni.sh
}
step_chaos() { built chaos; }
step_operations() { built operations --skip stored_data::; }
step_stored_data() { built operations stored_data::; }
step_runbook() { timeout 1500 bash tests/docker/runbook-test.sh; }

step_install() {
    timeout 1500 bash tests/docker/packages-test.sh
    timeout 1200 bash tests/docker/maintenance-test.sh
}

need_grpcurl() { from_conda_forge grpcurl=1.9.3; }
need_helm() { from_conda_forge kubernetes-helm=4.2.0; }

# Debian has only the first Compose, which lacks `up --wait` and `cp`.
need_compose() { docker compose version >/dev/null 2>&1 || from_conda_forge docker-compose=2.40.1; }

GUIDE_TESTS="test_examples.py or test_grpc_"
step_site() { timeout 900 tests/site/test.sh -k "not ($GUIDE_TESTS or test_stubs.py)"; }

step_stubs() {
    sdk-tests/need-packages.sh protobuf-compiler{,-grpc,-grpc-java-plugin} libprotobuf-{dev,java} libgrpc++-dev \
        libgrpc-java libgoogle-common-protos-java libgeronimo-annotation-1.3-spec-java
    timeout 1500 tests/web/test.sh ../site/test_stubs.py
}

step_guides() {
    need_grpcurl
    timeout 900 tests/site/test.sh --no-build -k "$GUIDE_TESTS"
}

step_compose() {
    need_grpcurl
    need_compose
    timeout 1500 bash tests/docker/compose-test.sh
    timeout 900 bash tests/docker/compose-guard-test.sh
}

step_compose_upgrade() {
    local server
    need_compose
    server=$("$optimised/previous-release")
    timeout 1800 bash tests/docker/compose-upgrade-test.sh "$server"
}

step_tutorial() {
    need_grpcurl
    need_compose
    timeout 1500 tests/tutorial/test.sh
}

step_downloads() {
    need_grpcurl
    timeout 5000 .ci/release
    timeout 900 tests/downloads.sh
}

step_image() {
    timeout 5000 bash tests/docker/image-test.sh
    from_conda_forge docker-compose=2.40.1
    from_conda_forge docker-buildx=0.34.1
    timeout 1500 bash tests/docker/compose-containerd-test.sh
}

step_readme() { sdk-tests/own-network.sh tests/first_command.py; }
step_release() { sdk-tests/own-network.sh tests/first_command.py --release; }

step_crates() {
    rm -rf "$target/package"
    step_packages
    timeout 3000 tests/install-crates.sh "$target"/package/*.crate
}

need_kubernetes() {
    from_conda_forge kubernetes-server=1.34.3 kubernetes-node=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16
}

step_kubernetes() {
    need_kubernetes
    timeout --kill-after 10 1500 tests/kubernetes/test.sh
}

step_chart() { timeout --kill-after 150 5000 tests/kubernetes/chart.sh; }

# The simulator compiles last and on one core, so it is built here, while the steps that wait are running.
simulate() { timeout 3000 tests/run tenure-sim --jobs "$(nproc)" "$@"; }

# simulate_each_mode OFFSET runs 10 of the 20 seeds that belong to this commit.
simulate_each_mode() {
    local mode first=$((TENURE_TEST_SEED * 20 + $1))
    for mode in safety liveness patterns procedures deaths overload; do
        simulate --mode "$mode" --seeds "$first..$((first + 10))"
    done
}

step_simulation() {
    timeout 3000 tests/cargo test --locked --workspace --test smoke
    simulate_each_mode 0
}

step_campaign() {
    simulate_each_mode 10
    simulate --seeds 2000..2050
    simulate --mode deaths --seeds 2000..2050
}

find_bugs() { simulate --bugs --known tests/sim/bugs.txt "$@"; }

step_safety_bugs() {
    # Only a build with the deliberate bugs has this test.
    built rules each_deliberate_mistake
    find_bugs --only G1,G2,G3,G4,G5,G6,bug_write_copy_applied --quick
}

step_bugs() { find_bugs; }
step_model() { built exhaustive; }
step_fuzz() { built wire && built corpora; }

step_clippy() {
    cargo clippy --quiet --locked --workspace --all-targets -- -D warnings --cfg tenure_bugs
    # "All targets" leaves out the tests that `cargo test` leaves out.
    cargo clippy --quiet --locked --workspace --test '*' -- -D warnings --cfg tenure_bugs
}

step_rustdoc() {
    # The examples select the features with which clippy has checked the dependencies.
    RUSTDOCFLAGS="-D warnings" cargo doc --quiet --locked --workspace --lib --examples \
        --bin tenured --bin tenure-bench --bin tenure-sim --no-deps --document-private-items
}
