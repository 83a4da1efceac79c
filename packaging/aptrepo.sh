#!/bin/sh
# aptrepo.sh OUT DEB...: replaces the contents of the directory OUT with a signed apt repository of
# these packages: suite "stable", component "main". OUT/trinas.sources, which includes the public
# key, is all that a machine needs in /etc/apt/sources.list.d. It points to REPOSITORY_URL, by
# default to OUT itself. OUT/trinas.gpg is the same key as a keyring.
#
# SIGN_KEY names the key that signs. Without it, that is the first key in GNUPGHOME, where one is
# created if there is none. Without either, the key is thrown away after this run.
set -eu
out=$1
shift

key=${SIGN_KEY:-}
if [ -z "$key${GNUPGHOME:-}" ]; then
    GNUPGHOME=$(mktemp -d)
    export GNUPGHOME
    trap 'gpgconf --kill all; rm -rf "$GNUPGHOME"' EXIT
    trap 'exit 1' HUP INT TERM
fi
if [ -z "$key$(gpg --batch --list-secret-keys 2>/dev/null)" ]; then
    gpg --batch --quiet --pinentry-mode loopback --passphrase '' \
        --quick-generate-key 'trinas test repository <maintainers@trinas.invalid>' ed25519 sign never
fi
[ -n "$key" ] || key=$(gpg --batch --with-colons --list-secret-keys 2>/dev/null | awk -F : '$1 == "fpr" { print $10; exit }')

# The directory itself stays: a machine may have it mounted.
mkdir -p "$out"
out=$(cd "$out" && pwd)
rm -rf "${out:?}"/*
mkdir "$out/pool"
cp "$@" "$out/pool"
cd "$out"
for arch in amd64 arm64; do
    mkdir -p "dists/stable/main/binary-$arch"
    apt-ftparchive --arch "$arch" packages pool >"dists/stable/main/binary-$arch/Packages"
done
apt-ftparchive -o APT::FTPArchive::Release::Origin=trinas \
    -o APT::FTPArchive::Release::Suite=stable -o APT::FTPArchive::Release::Codename=stable \
    -o APT::FTPArchive::Release::Architectures='amd64 arm64' \
    -o APT::FTPArchive::Release::Components=main release dists/stable >Release
mv Release dists/stable/Release
gpg --batch --quiet --yes --local-user "$key" --clearsign -o dists/stable/InRelease dists/stable/Release
gpg --batch --quiet --yes --local-user "$key" --detach-sign --armor -o dists/stable/Release.gpg dists/stable/Release
gpg --batch --quiet --export -- "$key" >trinas.gpg
cat >trinas.sources <<EOF
Types: deb
URIs: ${REPOSITORY_URL:-file:$out}
Suites: stable
Components: main
Signed-By:
$(gpg --batch --quiet --export --armor -- "$key" | sed 's/^$/./; s/^/ /')
EOF
echo "repository: $out"
