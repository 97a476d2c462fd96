package main

import (
	"github.com/alecthomas/kong"

	"github.com/gofsdp/gofsdp/internal/record"
)

type versionCommand struct{}

// Run prints which build this is.
func (versionCommand) Run(a *app) error {
	b := record.ThisBuild()
	a.printf("gofsdp %s\ncommit %s\nbuilt with %s\n", b.Version, b.Commit, b.Go)
	return nil
}

// versionFlag is --version.
type versionFlag bool

// BeforeReset prints the version and exits before kong asks for a command.
func (versionFlag) BeforeReset(parser *kong.Kong, a *app) error {
	defer parser.Exit(0)
	return versionCommand{}.Run(a)
}
