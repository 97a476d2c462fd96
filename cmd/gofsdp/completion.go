package main

import (
	"github.com/alecthomas/kong"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/complete"
	"github.com/gofsdp/gofsdp/config"
)

type completionCommand struct {
	Shell string `arg:"" enum:"bash,zsh,fish" help:"Shell: bash, zsh or fish."`
	Line  string `hidden:"" help:"Print the completions of this command line; used by the scripts."`
}

// Run prints the shell's script, or the candidates that the script asks for.
func (c *completionCommand) Run(a *app, parsed *kong.Context) error {
	if c.Line == "" {
		a.printf("%s", complete.Script(c.Shell))
		return nil
	}
	keys := config.Bind(new(config.Config)).Keys()
	for _, word := range complete.Candidates(parsed.Model.Node, keys, c.Line) {
		a.printf("%s\n", word)
	}
	return nil
}
