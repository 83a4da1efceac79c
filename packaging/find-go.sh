#!/bin/sh
# find-go.sh [GO]: prints the directory of the go command that compiles this module. If GO is older
# than the toolchain in go.mod, it downloads that one. Without a usable Go, this prints what to
# install instead, in one line, and fails.
set -eu
cd "$(dirname "$0")/.."

cause="the program ${1:-go} is missing"
# sudo leaves /usr/local/go/bin out of PATH, and a distribution's older Go may come before it.
for go in "${1:-go}" /usr/local/go/bin/go; do
    command -v "$go" >/dev/null || continue
    if said=$("$go" list -m 2>&1); then
        echo "$("$go" env GOROOT)/bin"
        exit
    fi
    version=$(GOTOOLCHAIN=local "$go" version | cut -d ' ' -f 3)
    cause="$version cannot build trinas ($(echo "$said" | tail -n 1))"
done
echo "$cause: install Go $(sed -n 's/^toolchain go//p' go.mod) or newer from https://go.dev/dl/ in /usr/local/go"
exit 1
