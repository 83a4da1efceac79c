#!/bin/sh
# version.sh: prints the version of the program and the packages. Run it at the top of the sources.
#
# A release has the version of the first entry in debian/changelog. While that entry is UNRELEASED,
# the version also has the time and the hash of the commit, as in 0.4.0~git20261229.101500.92ea124.
# apt sorts such builds by their time, after the previous release and before the next one. Sources
# without git get 0.4.0~dev.
set -eu
read -r _ version distribution _ <debian/changelog
version=${version#(}
version=${version%)}
if [ "$distribution" != 'UNRELEASED;' ]; then
    echo "$version"
# The sources may belong to another user, as in sudo make install, or be part of another repository.
elif [ -e .git ] && commit=$(TZ=UTC git --git-dir=.git log -1 --no-show-signature --abbrev=7 --date=format-local:%Y%m%d.%H%M%S --format=%cd.%h 2>/dev/null); then
    echo "$version~git$commit"
else
    echo "$version~dev"
fi
