// Package hostcmd has the commands that act on this host, with or without a running agent, and those that its units
// run. It must not import another group of commands. Floor 13.
package hostcmd

import "trinas/agent/internal/cli/base"

// Commands creates the commands of this package.
type Commands struct{ *base.Env }
