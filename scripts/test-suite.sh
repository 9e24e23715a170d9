#!/usr/bin/env bash
# Runs `make test`, `make test-all`, `make test-pipelines` or `make soak`. The argument is the name of the target.
#
# The reason in a Rust test's `#[ignore]` attribute assigns it to a suite: `make test-pipelines` runs the tests with "needs the
# pipeline programs", `make test-all` those with any other "needs …", and `make soak` those with "soak test". Tests with any other reason
# are run by hand.
#
# With WITH_LINT=1, `make lint` runs concurrently with the tests and is part of the summary. With SAMPLE=1, `make test-all` omits the
# tests with other programs that integration/ci-sample.txt does not list, and runs only the base on Kubernetes.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/environment.sh
. scripts/test-report.sh

suite=${1:?usage: scripts/test-suite.sh test|test-all|test-pipelines|soak}
export TRICORD_BIN="$BUILT_BINARY"
sample=integration/ci-sample.txt

# Succeeds unless a prerequisite that `make test-all` cannot always install is missing. Any other missing program fails its tests.
has_prerequisite() {
    case "$1" in
        ../shared/*) [ -d "$1" ] ;;
        "the upstream PromQL scripts") [ -d "${PROMQLTEST_DIR:-../shared/promqltest}" ] ;;
        PROMTOOL_DIR | SOAK_OLD_BINARY) [ -n "${!1:-}" ] ;;
        MinIO) [ -x "$TRICORD_CACHE/s3/bin/minio" ] ;;
        Kubernetes) [ -x "$TRICORD_CACHE/kube/bin/kube-apiserver" ] ;;
        "user namespaces") unshare --map-root-user --mount true ;;
        "network namespaces") unshare --net ip netns list ;;
    esac >/dev/null 2>&1
}

# Prints the name and the reason of each ignored test. The test harness prints a reason only when it is told to run the test.
list_ignored_tests() {
    scripts/test.sh --cargo --quiet -- --list --ignored | sed -n 's/: test$//p' |
        xargs scripts/test.sh --cargo --quiet -- --format pretty --exact | sed -nE 's/^test (.*) \.\.\. ignored,?/\1/p'
}

# is_in_sample NAME REASON: the comparisons with recorded results start no other program, so the sample has all of them.
is_in_sample() { [[ $2 = "needs ../shared/"* ]] || grep -qxF "$1" "$sample"; }

# Sets `selected` to a nextest filter for the ignored tests that this suite can run, and records why the others are skipped. Sets
# `available` to a filter for the tests of any suite that need other programs and have them.
select_ignored_tests() {
    local ignored name reason owner
    ignored=$(list_ignored_tests)
    if grep -Ev '^(#|walks/)' "$sample" | grep -vxFf <(cut -d ' ' -f 1 <<<"$ignored"); then
        fail "$sample lists the tests above, which do not exist or need no other program"
    fi
    selected="none()"
    available="none()"

    while read -r name reason; do
        case "$reason" in
            "needs the pipeline programs"*) owner=test-pipelines ;;
            needs\ *) owner=test-all ;;
            soak\ test*) owner=soak ;;
            *) owner="" ;;
        esac

        if [[ $suite = soak && $owner = test-* ]] && has_prerequisite "${reason#*needs }"; then
            available+=" | test(=$name)"
        fi

        if [ "$owner" != "$suite" ]; then
            [[ $suite =~ soak|pipelines ]] || skip expected "$reason${owner:+ (make $owner)}"
        elif [[ $suite = test-all && -n ${SAMPLE:-} ]] && ! is_in_sample "$name" "$reason"; then
            skip expected "$reason (make test-all without SAMPLE)"
        elif has_prerequisite "${reason#*needs }"; then
            selected+=" | test(=$name)"
        elif [[ $reason =~ PROMTOOL_DIR|SOAK_OLD_BINARY ]]; then
            # The variables are optional.
            skip expected "$reason"
        else
            skip unexpected "$reason"
        fi
    done <<<"$ignored"
}

run_rust_tests() { scripts/test.sh --recorded "$report" "$@"; }

# run_on_three_hosts FILTER ARGUMENTS...: each test starts at least three processes, so fewer run concurrently.
run_on_three_hosts() { THREE_HOSTS=1 run_rust_tests --test-threads 3 --filterset "$@"; }

run_rehearsal() {
    bench/lab/setup.sh &&
        "$TRICORD_CACHE/lab/venv/bin/python" -m bench.rehearsal.run "$SOAK_OLD_BINARY" "${SOAK_PACKAGE:-$TRICORD_BIN}" \
            --minutes "${SOAK_REHEARSAL_MINUTES:-60}"
}

print_lint_result() {
    cat "$report/lint"
    return "$lint_status"
}

# Much of this compilation uses a single core, so the work that needs no Rust runs meanwhile.
scripts/test.sh --cargo --no-run --test integration &
compiler_pid=$!
scripts/install-deps.sh nextest ui
[[ $suite =~ soak|pipelines ]] || stage "web UI unit tests" npm --prefix ui/web test
wait "$compiler_pid"

if [ "$suite" = test ]; then
    # The remaining tests are compiled whenever the integration tests leave a core idle.
    scripts/test.sh --record "$report" --test integration
    nice -n 19 scripts/test.sh --cargo --no-run &
    compiler_pid=$!
    # Idle clusters and polling use CPU time for as long as a test lasts, so more concurrent tests would only add to the total.
    stage "Rust integration tests" run_rust_tests --test-threads 5
    wait "$compiler_pid"
elif [ "$suite" = test-all ]; then
    # No compiler runs meanwhile, because these checks have timeouts and expect a healthy cluster.
    stage "deployment checks" env TRICORD_BINARY="$BUILT_BINARY" deploy/check.sh
fi

scripts/test.sh --record "$report"
select_ignored_tests

# Most end-to-end tests wait for timers, so the linters get the remaining CPU time. Clippy locks the target directory, so no
# later stage may build with Cargo.
if [ -n "${WITH_LINT:-}" ]; then
    nice -n 19 make lint >"$report/lint" 2>&1 &
    lint_pid=$!
fi

[[ $suite = test || -n ${SAMPLE:-} ]] || export DEMO_SCENARIOS=5

case "$suite" in
    test)
        stage "other Rust tests" run_rust_tests --filterset 'not binary(=integration)'
        skip expected "the web UI's walks need Chromium (make test-all)"
        skip expected "the deployment checks need Kubernetes and packaging tools (make test-all)"
        ;;
    test-all)
        stage "Rust tests" run_rust_tests
        # Other programs have timeouts that the tests cannot raise, so fewer of these tests run concurrently.
        stage "Rust tests with other programs" run_rust_tests --test-threads 3 --run-ignored only --filterset "$selected"
        stage "sample on three hosts" run_on_three_hosts "$(scripts/test-hosts-filter.sh sample)"
        stage "web UI walks" env WALKS="${SAMPLE:+$(grep ^walks/ "$sample")}" npm --prefix ui/web run walks
        [ -z "${SAMPLE:-}" ] || skip expected "the other walks (make test-all without SAMPLE)"
        ;;
    test-pipelines)
        stage "Rust tests of pipelines" run_rust_tests --test-threads 2 --run-ignored only --filterset "$selected"
        ;;
    soak)
        eligible=$(scripts/test-hosts-filter.sh all)
        stage "Rust tests on three hosts" run_on_three_hosts "$eligible"
        stage "other programs on three hosts" run_on_three_hosts "$eligible & ($available)" --run-ignored only
        export SOAK_NOTIFIER_KILLS=${SOAK_NOTIFIER_KILLS:-100} SOAK_SQL_KILLS=${SOAK_SQL_KILLS:-20} PROPTEST_CASES=${PROPTEST_CASES:-1024}
        export LEASE_SEEDS=${LEASE_SEEDS:-60} SIMULATE_SEEDS=${SIMULATE_SEEDS:-0..2000}
        export ROLLOUT_SEEDS=${ROLLOUT_SEEDS:-20000} DERIVED_SEEDS=${DERIVED_SEEDS:-1..501}
        export DAMAGE_ROUNDS=${DAMAGE_ROUNDS:-600} INCIDENT_SEEDS=${INCIDENT_SEEDS:-3} COLD_SEEDS=${COLD_SEEDS:-6}
        export LEDGER_SEEDS=${LEDGER_SEEDS:-1..501} PAGING_SEEDS=${PAGING_SEEDS:-20000}
        stage "Rust tests with all repetitions" run_rust_tests --profile soak
        stage "soak tests" run_rust_tests --profile soak --run-ignored only --filterset "$selected" --no-capture
        stage "Kubernetes disruptions" deploy/tests/kubernetes.sh volumes zones-update
        stage "accelerated month" python3 -m bench.soak.run "${SOAK_PACKAGE:-$TRICORD_BIN}" --minutes "${SOAK_MONTH_MINUTES:-50}"
        if has_prerequisite SOAK_OLD_BINARY; then
            stage "release rehearsal" run_rehearsal
        else
            skip expected "the release rehearsal needs SOAK_OLD_BINARY"
        fi
        ;;
    *) fail "unknown suite $suite" ;;
esac

if [ -n "${WITH_LINT:-}" ]; then
    lint_status=0
    wait "$lint_pid" || lint_status=$?
    stage "make lint" print_lint_result
fi
summarize
