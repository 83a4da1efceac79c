// Package clustercmd has the commands that set up and change the cluster: its nodes, pools and volumes, HA, and verify.
// It must not import another group of commands. Floor 13.
package clustercmd

import "trinas/agent/internal/cli/base"

// Commands creates the commands of this package.
type Commands struct{ *base.Env }
