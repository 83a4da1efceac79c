// Package protectcmd has the commands for the trash, restore points and mirrors. It must not import another group of
// commands. Floor 13.
package protectcmd

import "trinas/agent/internal/cli/base"

// Commands creates the commands of this package.
type Commands struct{ *base.Env }
