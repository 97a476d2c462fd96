// Package version determines the semantic version and the commit of a build of gofsdp.
package version

import (
	"cmp"
	"runtime/debug"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Module is the path of gofsdp's Go module.
const Module = "github.com/gofsdp/gofsdp"

// source is the version of this source tree. Between releases it ends in -dev. See docs/dev/releasing.md.
const source = "v0.14.0-dev"

// archiveCommit is replaced with the commit by git archive (export-subst in .gitattributes).
var archiveCommit = "$Format:%H$"

// pseudoVersion matches the end of the version that Go gives to a commit without a tag.
var pseudoVersion = lazyregexp.New(`[-.]\d{14}-([0-9a-f]{12})$`)

// Build identifies the gofsdp source in a program. Empty fields are unknown.
type Build struct {
	Version  string
	Commit   string // the full hash, or 12 digits if Go downloaded the module
	Modified bool   // the checkout had uncommitted changes
}

// Recorded returns what Go recorded about gofsdp, as the main module or as a dependency.
// Version is set only for a tagged commit.
func Recorded(info *debug.BuildInfo) (b Build) {
	if info == nil {
		return b
	}
	for _, m := range append([]*debug.Module{&info.Main}, info.Deps...) {
		if m.Path == Module {
			b.Version, b.Modified = strings.CutSuffix(cmp.Or(m.Replace, m).Version, "+dirty")
		}
	}
	if match := pseudoVersion.FindStringSubmatch(b.Version); match != nil {
		b.Version, b.Commit = "", match[1]
	} else if b.Version == "(devel)" {
		b.Version = ""
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" && info.Main.Path == Module {
			b.Commit = s.Value
		}
	}
	return b
}

// Running is Recorded for the running program's own build information. It fills the gaps from the
// source, so Version is always set.
func Running(info *debug.BuildInfo) Build { return Recorded(info).withSource(archiveCommit) }

func (b Build) withSource(archiveCommit string) Build {
	if !strings.HasPrefix(archiveCommit, "$") {
		// If the archive was unpacked inside another repository, Go has recorded that one.
		b = Build{Commit: archiveCommit}
	}
	b.Version = cmp.Or(b.Version, source)
	return b
}

// Differs reports whether the two builds are known to come from different commits.
func (b Build) Differs(other Build) bool {
	if b.Commit != "" && other.Commit != "" {
		return b.shortCommit() != other.shortCommit()
	}
	return b.Version != "" && other.Version != "" && b.Version != other.Version
}

// String names the commit, or else the version.
func (b Build) String() string {
	if b.Commit != "" {
		return "commit " + b.shortCommit()
	}
	return b.Version
}

func (b Build) shortCommit() string { return b.Commit[:min(len(b.Commit), 12)] }
