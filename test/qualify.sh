#!/bin/sh
# qualify.sh DIR CHECK...: runs make with each CHECK's words, one after the other, and ends with a line for each.
# A check that has passed on this commit is not repeated, so the same command continues after an interruption.
set -eu
exec </dev/null
unset MAKEFLAGS # after make -i, say, every check would pass
if [ -n "$(git status --porcelain)" ]; then
    echo "make qualify: this tree has changes, so no commit would be qualified: commit or remove them" >&2
    exit 2
fi
results=$1/$(git rev-parse --short HEAD)
shift
mkdir -p "$results"
trap 'echo "make qualify: interrupted: run it again to continue" >&2; exit 1' HUP INT TERM

# file CHECK: prints the path of its files, without a suffix.
file() { echo "$results/$(printf %s "$1" | tr -cs 'A-Za-z0-9=.-' _)"; }

for check; do
    name=$(file "$check") began=$(date +%s) result=passed
    [ ! -e "$name.passed" ] || continue
    echo "=== make $check"
    rm -f "$name.FAILED"
    # shellcheck disable=SC2086 # a target, and its variables
    make -j 1 $check >"$name.log" 2>&1 || result=FAILED
    printf '%s after %4d minutes: make %s\n' $result $((($(date +%s) - began + 30) / 60)) "$check" >"$name.$result"
done

status=0
for check; do
    name=$(file "$check")
    if ! cat "$name.passed" 2>/dev/null; then
        echo "$(cat "$name.FAILED"), see $name.log"
        status=1
    fi
done
exit $status
