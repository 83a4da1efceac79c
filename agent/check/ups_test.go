package check

import "testing"

// Goal: each part of the former advice is named, and a comment or the new command is not.
func TestUPS_OldScript(t *testing.T) {
	const script = "#!/bin/sh\ntimeout 20 pvesh set /cluster/options --ha shutdown_policy=freeze\n"
	files := map[string]string{"root/ups": script, "etc/nut/upsmon.conf": "# SHUTDOWNCMD /root/ups\nSHUTDOWNCMD \"/usr/bin/trinas shutdown\"\n"}
	expect(t, checkUPS(t.Context(), subject(), fakeHost(t, files)))

	files["etc/nut/upsmon.conf"] = "MINSUPPLIES 1\r\n  SHUTDOWNCMD \"/bin/sh /root/ups\"\r\n"
	files["etc/apcupsd/doshutdown"] = script
	files["etc/cron.d/trinas-ups"] = "@reboot root until pvesh set /cluster/options --ha shutdown_policy=migrate; do sleep 10; done"
	expect(t, checkUPS(t.Context(), subject(), fakeHost(t, files)), "warning|/root/ups, /etc/apcupsd/doshutdown and /etc/cron.d/trinas-ups|trinas shutdown")
}
