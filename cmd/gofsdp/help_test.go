package main

import (
	"slices"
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
