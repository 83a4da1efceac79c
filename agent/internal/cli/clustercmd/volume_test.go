package clustercmd

import (
	"testing"

	"trinas/agent/internal/cli/clitest"
)

func TestVolumeText(t *testing.T) {
	clitest.Golden(t, "volumes", VolumeTable(clitest.FixedStatus().Volumes))
	clitest.Golden(t, "volume", VolumeText(clitest.FixedStatus().Volumes[0]))
	clitest.Golden(t, "volume-closed", VolumeText(clitest.FixedStatus().Volumes[1]))
	clitest.Golden(t, "volumes-none", VolumeTable(nil))
}
