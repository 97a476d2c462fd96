package recipe

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/initconfig/script"
)

// maxLaunches bounds a chain of scripts, each of which starts the next through a launcher.
const maxLaunches = 4

// runScripts runs the command's script, if it has one. If that starts a launcher or another trainer, that command is the recipe.
func (r *Recipe) runScripts(ctx context.Context) error {
	for range maxLaunches {
		if r.command.script == nil {
			return nil
		}
		if err := r.runScript(ctx); err != nil || r.result.Launch == nil {
			return err
		}
		if err := r.follow(*r.result.Launch); err != nil {
			return err
		}
	}
	return errors.New("the script keeps starting launchers; give init the trainer's command")
}

func (r *Recipe) follow(l script.Launch) error {
	r.Close()
	r.result = nil
	var variables []string
	for _, name := range slices.Sorted(maps.Keys(l.Env)) {
		variables = append(variables, name+"="+l.Env[name])
	}
	words := slices.Concat(variables, l.Words)
	shown := text.Safef("%s", text.ShellJoin(r.withoutCredentials(l.Words)...))
	r.options.Log("the script starts this command, which init imports instead: %s", shown)
	c, err := parseCommand(words)
	if err != nil {
		return err
	}
	here, hereErr := os.Stat(".")
	there, thereErr := os.Stat(l.Dir)
	if err := errors.Join(hereErr, thereErr); err != nil {
		return err
	}
	if c.script != nil {
		c.script.Dir = l.Dir
	} else if !os.SameFile(here, there) {
		return fmt.Errorf("the command's paths start at %s; run init there, with that command after the --", text.ShellJoin(l.Dir))
	}
	r.command, r.importer, r.trainer = c, c.importer, c.trainer
	r.differs("", "the script ran up to the command that it starts; its later code did not run")
	return nil
}
