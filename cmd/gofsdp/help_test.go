package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
)

// hasHeading reports whether a group exists and is one of helpGroups.
func hasHeading(group *kong.Group) bool { return group != nil && helpGroups[group.Key] != "" }

func TestEveryCommandHasAGroup(t *testing.T) {
	for _, command := range newParser().Model.Leaves(false) {
		if !hasHeading(command.ClosestGroup()) {
			t.Errorf("%s needs a group tag with a key of helpGroups", command.FullPath())
		}
	}
}

func TestLongFlagListsAreGrouped(t *testing.T) {
	paths := []string{"eval", "deploy run", "deploy generate", "deploy eval", "deploy render", "deploy status", "deploy fetch", "deploy delete"}
	checked := 0
	for _, command := range newParser().Model.Leaves(true) {
		if !slices.Contains(paths, command.Path()) {
			continue
		}
		checked++
		for _, flag := range command.Flags {
			if !hasHeading(flag.Group) {
				t.Errorf("%s: --%s needs a group tag with a key of helpGroups", command.FullPath(), flag.Name)
			}
		}
	}
	if checked != len(paths) {
		t.Errorf("found %d of the commands %q", checked, paths)
	}
}

func TestParserOfOneCommandPrintsTheSameHelp(t *testing.T) {
	help := func(args []string, options ...kong.Option) string {
		var out strings.Builder
		_, _ = newParser(append(options, kong.Writers(&out, &out), kong.Exit(func(int) {}))...).Parse(args) // arguments are missing
		return out.String()
	}
	for _, command := range newParser().Model.Children {
		args := []string{command.Name, "--help"}
		if got, want := help(args, onlyCommand(args)), help(args); got != want || want == "" {
			t.Errorf("%s has the help\n%s\nwant\n%s", command.Name, got, want)
		}
	}
	if n := len(newParser(onlyCommand([]string{"rank"})).Model.Children); n != 1 {
		t.Errorf("a rank's parser has %d commands", n)
	}
}
