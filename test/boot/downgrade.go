package main

import (
	"context"
	"fmt"
	"os"
)

// refusedByLaterRelease installs the package $1 as release 99, whose program refuses every downgrade. The way back to $1
// must then fail, although that release leaves dpkg's files alone.
const refusedByLaterRelease = `set -e
dpkg-deb --raw-extract "$1" /tmp/later
sed -i 's/^Version:.*/Version: 99.0.0/' /tmp/later/DEBIAN/control
dpkg-deb -Znone --build /tmp/later /tmp/later.deb
apt-get install -y -q /tmp/later.deb
printf '#!/bin/sh\nexit 1\n' >/usr/local/bin/trinas
chmod 755 /usr/local/bin/trinas
if said=$(dpkg --install "$1" 2>&1); then exit 1; fi
rm /usr/local/bin/trinas
echo "$said" | grep 'new trinas package pre-removal script subprocess returned error'
test "$(dpkg-query -W -f '${Status} ${Version}' trinas)" = 'install ok installed 99.0.0'
apt-get purge -y -q trinas
rm -r /tmp/later /tmp/later.deb
`

// downgrade shows that a later release can refuse the downgrade to this one.
func (t *trial) downgrade(ctx context.Context) error {
	const inside = "/tmp/trinas.deb"
	raw, err := os.ReadFile(t.repo.newer.path)
	if err == nil {
		err = os.WriteFile(t.spare.Path(inside), raw, 0o644)
	}
	if err == nil {
		_, err = t.spare.Run(ctx, "sh", "-c", refusedByLaterRelease, "sh", inside)
	}
	if err == nil {
		fmt.Println("downgrade: this release accepts the refusal of a later one")
	}
	return err
}
