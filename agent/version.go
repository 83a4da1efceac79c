package main

import (
	"runtime/debug"
)

// version is set by the linker (make build, make install and the packages):
// -ldflags "-X main.version=1.2.3". It is the one package variable, because the linker can set
// nothing else.
var version string

// versionText is the version that was built: the package's, else what Go noted of the sources.
func versionText() string {
	if version != "" {
		return version
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" {
		return info.Main.Version
	}
	return "unknown"
}
