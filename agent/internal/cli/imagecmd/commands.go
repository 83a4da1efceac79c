// Package imagecmd has the commands for the images and files in a volume. It must not import another group of commands.
// Floor 13.
package imagecmd

import "trinas/agent/internal/cli/base"

// Commands creates the commands of this package.
type Commands struct{ *base.Env }
