# shellcheck shell=bash
# machines.sh puts this before each script that it runs in a host.
set -eEu -o pipefail
trap 'echo "FAIL on $HOSTNAME in ${FUNCNAME[*]}: $BASH_COMMAND"' ERR

# says PATTERN COMMAND...: it succeeds, and prints that.
says() {
    local out
    out=$("${@:2}" 2>&1) && grep -qE -- "$1" <<<"$out" && return
    echo "${*:2}: expected success and '$1': $out"
    return 1
}

# refuses PATTERN COMMAND...: it fails, and prints that.
refuses() {
    local out
    ! out=$("${@:2}" 2>&1) && grep -qE -- "$1" <<<"$out" && return
    echo "${*:2}: expected a failure and '$1': $out"
    return 1
}

eventually() {
    local end=$((SECONDS + 90))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || { "$@"; return; }
        sleep 1
    done
}
