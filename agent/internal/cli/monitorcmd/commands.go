// Package monitorcmd has the commands that show and measure the state of the cluster. It must not import another group
// of commands. Floor 13.
package monitorcmd

import "trinas/agent/internal/cli/base"

// Commands creates the commands of this package.
type Commands struct{ *base.Env }
