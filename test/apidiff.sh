#!/bin/sh
# Fails if an exported Go name of agent, nfsgw or replica has changed incompatibly since a release.
# It also lists the names that are new since the last one.
# Usage, from the top of the source tree: test/apidiff.sh DIR COMMIT...
# DIR is the absolute path of the directory with apidiff, and ends in @VERSION.
set -eu
tool=$1
shift

for release; do
	if ! git cat-file -e "$release^{commit}" 2>/dev/null; then
		echo "apidiff: commit $release is missing: this check needs the full git history" >&2
		echo "make apidiff: commit $release is missing" >>"${SKIP_LOG:-/dev/null}"
		exit
	fi
done

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
"$tool/apidiff" -m -w "$work/new" trinas
grep -v '^#' test/apidiff.allowed | grep . >"$work/allowed"

for release; do
	# A release never changes, so its API is exported once.
	old=$PWD/build/api-$release-${tool##*@}
	if [ ! -s "$old" ]; then
		mkdir -p build "$work/$release"
		git archive "$release" | tar -x -C "$work/$release"
		(cd "$work/$release" && find . -path './test/*.go' ! -path './test/need/*' -delete) # less to compile
		# With the flags of need.ReleaseEnv, the upgrade tests reuse what this compiles.
		flags="-trimpath -gcflags=all=-dwarf=false '-gcflags=trinas/...=-dwarf=false -l'"
		(cd "$work/$release" && GOFLAGS=$flags "$tool/apidiff" -m -w "$work/old" trinas)
		mv "$work/old" "$old"
	fi
	"$tool/apidiff" -m -incompatible "$old" "$work/new" >"$work/changes" 2>"$work/log" || { cat "$work/log" >&2; exit 1; }
	if grep -E '^- (\./|package trinas/)(agent|nfsgw|replica)' "$work/changes" | sed "s/^-/$release/" | grep -vE -f "$work/allowed"; then
		echo "apidiff: these changes break programs written against $release: keep the old name in the package's deprecated.go" >&2
		exit 1
	fi
done

# Whoever adds a name should see that it has to work forever once it is released.
"$tool/apidiff" -m "$old" "$work/new" 2>/dev/null | sed -nE 's#^- \./((agent|nfsgw|replica).*): added$#\1#p' | grep -v /internal/ >build/api-added || true
echo "apidiff: $(wc -l <build/api-added) exported names are new since $release: see build/api-added"
