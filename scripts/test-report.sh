# shellcheck shell=bash
# Runs the stages of a test suite and prints one summary. Source this file, call `stage` and `skip`, and end with `summarize`.

report=$(mktemp -d)
trap 'rm -rf "$report"' EXIT
touch "$report"/{stages,failures,skips}
total_passed=0
total_failed=0

# skip expected|unexpected REASON: records one test that does not run. In CI, an unexpected skip fails the suite.
skip() {
    echo "$2" >>"$report/skips"
    if [ "$1" = unexpected ] && [ -n "${CI:-}" ]; then
        echo "unexpected skip: $2" >>"$report/failures"
    fi
}

# count_results LOG: prints the numbers of passed and failed tests in the output of cargo-nextest or of Node.js's test runner.
count_results() {
    awk '
        $1 == "Summary" { for (i = 2; i <= NF; i++) { if ($i ~ /^passed/) passed = $(i - 1); if ($i ~ /^(failed|timed)/) failed += $(i - 1) } }
        NF == 3 && $2 == "pass" { passed = $3 }
        NF == 3 && ($2 == "fail" || $2 == "cancelled") { failed += $3 }
        END { print passed + 0, failed + 0 }
    ' "$1"
}

# stage NAME COMMAND...: runs a command and records its result. A failure does not stop later stages. A command that is not a test
# runner counts as one test, and reports what it leaves out in lines that start with "SKIPPED: ".
stage() {
    local name=$1 log="$report/log" started=$SECONDS status=passed passed failed reason
    echo "=== $name"
    { "${@:2}" 2> >(tee "$report/errors"); } | tee "$log" || status=FAILED

    read -r passed failed < <(count_results "$log")
    if [ $status = passed ]; then
        passed=$((passed > 0 ? passed : 1))
    else
        failed=$((failed > 0 ? failed : 1))
        sed -nE -e '/^ *Summary /,$ s/^ *(FAIL|TIMEOUT|SIG)[^]]*\] (\([ 0-9/]*\) )?//p' -e 's/^ *not ok [0-9]+ - //p' "$log" |
            grep . >>"$report/failures" || { echo "$name" && tail -n 20 "$report/errors"; } >>"$report/failures"
    fi
    while read -r reason; do skip unexpected "$reason"; done < <(sed -n 's/^SKIPPED: //p' "$log")

    total_passed=$((total_passed + passed))
    total_failed=$((total_failed + failed))
    printf '  %-6s  %-36s %5d of %-5d %5d s\n' $status "$name" "$passed" $((passed + failed)) $((SECONDS - started)) >>"$report/stages"
}

# Prints the summary, and fails if anything failed.
summarize() {
    printf '\n=== Summary after %d min %d s\n' $((SECONDS / 60)) $((SECONDS % 60))
    cat "$report/stages"
    if [ -s "$report/skips" ]; then
        echo "Skipped:"
        sort "$report/skips" | uniq -c
    fi
    if [ -s "$report/failures" ]; then
        echo "Failed:"
        awk '!seen[$0]++ { print "  " $0 }' "$report/failures"
    fi

    echo "$total_passed passed, $total_failed failed, $(($(wc -l <"$report/skips"))) skipped"
    [ ! -s "$report/failures" ]
}
