//go:build !manual

// Command trinas is both the agent that runs on every node and the command line that talks to it.
//
// This package holds only the entry point and the version, and must never hold any logic. The
// commands are in internal/cli. The agent's start and stop are in internal/daemon.
//
// Floor 15.
package main

import "trinas/agent/internal/cli"

func main() { cli.Main(versionText()) }
