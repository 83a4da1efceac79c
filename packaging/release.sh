#!/bin/sh
# release.sh: "make release". It builds the packages for amd64 and arm64, their checksums and an apt
# repository in build/release, which can be copied to any web server as it is. A failed run leaves
# the previous release in place.
#
#   VERSION      the packages' version
#   SIGN_KEY     the gpg key that signs the repository and the checksums. Without it, a throw-away
#                key signs the repository, and the checksums are not signed.
#   RELEASE_URL  where build/release will be served; it is written into apt/trinas.sources
set -eu
cd "$(dirname "$0")/.."
out=build/release
key=${SIGN_KEY:-}
url=${RELEASE_URL:-}

fail() {
    echo "make release: $*" >&2
    exit 1
}

case $url in
*[[:space:]]*) fail "RELEASE_URL has white space: write a space as %20" ;;
"" | http://?* | https://?*) ;;
*) fail "RELEASE_URL '$url' is not a URL: give one such as https://example.org/trinas" ;;
esac
if [ -z "$key" ]; then
    unset GNUPGHOME # a key that was not named must not sign
else
    if [ -t 0 ]; then GPG_TTY=$(tty) && export GPG_TTY; fi # for the passphrase
    # Fail now, and not after the build.
    [ "$(gpg --batch --with-colons --list-secret-keys -- "$key" 2>/dev/null | grep -c '^sec:')" = 1 ] ||
        fail "SIGN_KEY '$key' does not name exactly one secret key: give a fingerprint from gpg --list-secret-keys"
    said=$(echo trinas | gpg --batch --local-user "$key" --clearsign 2>&1) ||
        fail "SIGN_KEY '$key' cannot sign: $(echo "$said" | tail -n 1)"
fi

new=$out.new
rm -rf "$new"
mkdir -p "$new"
trap 'rm -rf "$new"' EXIT
trap 'exit 1' HUP INT TERM
for arch in amd64 arm64; do
    packaging/deb.sh "$arch" "$VERSION"
    cp "build/deb/trinas_${VERSION}_$arch.deb" "$new"
done
(cd "$new" && sha256sum -- *.deb >SHA256SUMS)
[ -z "$key" ] || gpg --batch --quiet --local-user "$key" --detach-sign --armor "$new/SHA256SUMS"
base=${url:-file:$(echo "$PWD/$out" | sed 's/ /%20/g')}
REPOSITORY_URL=${base%/}/apt packaging/aptrepo.sh "$new/apt" "$new"/*.deb >/dev/null
chmod -R a+rX "$new"
rm -rf "$out"
mv "$new" "$out"

echo
echo "trinas $VERSION is in $out. Copy that directory to ${url:-a web server}."
if [ -z "$url" ]; then
    echo "No RELEASE_URL was given: set the line URIs in $out/apt/trinas.sources to the address of apt/."
fi
if [ -z "$key" ]; then
    echo "No SIGN_KEY was given: a throw-away key has signed the repository, and SHA256SUMS is not signed."
    echo "apt accepts this release, but every node needs the new trinas.sources after the next one."
fi
