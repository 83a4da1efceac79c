package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"trinas/test/lab"
)

// previousReleasePart needs the previous release as the older package, so it runs only if it is named.
const previousReleasePart = "previous release"

const upgradePage = "docs/upgrade.md"

// editNode edits trinas.toml and closes the data disk to other users, as admins do. It also gives apt
// the answers of the manual: continue, and keep the edited file.
const editNode = `set -ex
sed -i -E 's/^#? ?replace_after = .*/replace_after = "11h"/' /etc/trinas/trinas.toml
chmod 750 /srv/trinas
echo 'APT::Get { Assume-Yes "true"; allow-downgrades "true"; }; DPkg::Options { "--force-confold"; };' >/etc/apt/apt.conf.d/answers
`

// runsPackage succeeds if the version $1 is installed and running, and trinas.toml still has its edit.
const runsPackage = `set -ex
test "$(dpkg-query -W -f '${db:Status-Status} ${Version}' trinas)" = "installed $1"
test "$(readlink "/proc/$(systemctl show -P MainPID trinas)/exe")" = /usr/bin/trinas
grep -q '^replace_after = "11h"' /etc/trinas/trinas.toml
`

// sectionScript returns the first sh block below a heading of a page.
func sectionScript(page, heading string) (string, error) {
	b, err := os.ReadFile(page)
	if err != nil {
		return "", err
	}
	_, section, _ := strings.Cut(string(b), "\n"+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	_, script, found := strings.Cut(section, "\n```sh\n")
	if !found {
		return "", fmt.Errorf("%s has no commands below %q", page, heading)
	}
	script, _, _ = strings.Cut(script, "```")
	return script, nil
}

// fetchPackage enters an empty directory, and downloads a package to it.
func fetchPackage(d debFile) string {
	return fmt.Sprintf("cd \"$(mktemp -d)\" && apt-get update -q && apt-get download -q trinas=%s && mv trinas_*.deb fetched && mv fetched %s\n",
		d.version, filepath.Base(d.path))
}

// manualScripts returns the manual's commands for the upgrade, and those below a heading for the way back.
// Each script then checks the result. The status of trinas health does not count, because the node may
// still be catching up.
func manualScripts(heading string, repo *repository) (upgrade, back string, err error) {
	script := func(heading string, d debFile) string {
		commands, failed := sectionScript(upgradePage, heading)
		if failed != nil {
			err = failed
		}
		return fetchPackage(d) + commands + "set -- " + d.version + "\n" + runsPackage
	}
	upgrade, back = script("## Upgrade", repo.newer), script(heading, repo.older)
	return upgrade, back, err
}

// refusedDowngrade returns a script that adds a key to trinas.toml with a command of sed. apt and dpkg
// must then refuse the older package, and leave the agent alone.
func refusedDowngrade(older debFile, edit, key string) string {
	return fetchPackage(older) + fmt.Sprintf(`set -ex
state() { dpkg-query -W -f '${db:Status-Abbrev} ${Version}' trinas; systemctl show -P MainPID trinas; }
before=$(state)
sed -i '%s' /etc/trinas/trinas.toml
for install in 'apt-get install' 'dpkg -i'; do
	if $install ./trinas_*.deb >said 2>&1; then exit 1; fi
	grep 'trinas.toml:[0-9]*: release .* does not know .*%s' said || { cat said >&2; exit 1; }
	test "$(state)" = "$before"
done
sed -i '/^%[2]s/d' /etc/trinas/trinas.toml
`, edit, key)
}

// forcedDowngrade goes back while the agent is stopped, which needs the manual's variable.
const forcedDowngrade = `set -ex
systemctl stop trinas.socket trinas.service
if apt-get install ./trinas_*.deb >said 2>&1; then exit 1; fi
grep 'the stored formats are unknown' said
systemctl stop trinas.socket trinas.service
TRINAS_FORCE_DOWNGRADE=1 apt-get install ./trinas_*.deb
`

// hasNewerUnits succeeds if the units that releases up to 0.4.0 lack are in use.
const hasNewerUnits = `systemctl is-enabled -q trinas-test-clean.timer && systemctl is-active -q trinas-journal.socket`

// hasNoNewerUnit succeeds if nothing is left of those units.
const hasNoNewerUnit = `test -z "$(find /etc/systemd -name 'trinas-test-clean*')$(systemctl list-units --no-legend 'trinas-test-clean*' 'trinas-journal*')"`

// previousRelease upgrades a cluster from the previous release and goes back, under load and by the
// manual's commands.
func (t *trial) previousRelease(ctx context.Context) error {
	upgrade, goBack, err := manualScripts("## Downgrade", t.repo)
	if err != nil {
		return err
	}
	if err := t.repo.publish(ctx, t.repo.older, t.repo.newer); err != nil {
		return err
	}
	first := t.nodes[:1]
	for _, step := range []struct {
		on           []*lab.Machine
		what, script string
	}{
		{t.nodes, "", editNode},
		{t.nodes, "the manual's upgrade", upgrade},
		{t.nodes, "the manual's way back", goBack + hasNewerUnits},
		{first, "the upgrade again", upgrade + hasNewerUnits},
		{first, "a forced downgrade", fetchPackage(t.repo.older) + forcedDowngrade + runsPackage},
	} {
		for _, m := range step.on {
			if err := t.timeStep(ctx, m, step.what, step.script, t.repo.older.version); err != nil {
				return fmt.Errorf("%s: %w", step.what, err)
			}
		}
	}
	return t.data(ctx)
}
