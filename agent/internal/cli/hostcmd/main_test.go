package hostcmd_test

import (
	"testing"

	"trinas/agent/internal/cli"
	"trinas/agent/internal/cli/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m, cli.New) }
