package doctor

import (
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/record"
)

// packageVersions match the EFA installer's list of RPM or Debian packages.
var packageVersions = map[string]lazyregexp.Regexp{
	"efa-installer": lazyregexp.New(`EFA installer version: (\S+)`),
	"libfabric":     lazyregexp.New(`\blibfabric1?(?:-aws)?[-_](\d[a-z\d.]*)`),
}

// Software returns the network libraries and settings for a run record. Unlike Find, it
// only reads files.
func (s Sources) Software() record.Software {
	found := record.Software{Settings: map[string]string{}, Libraries: map[string]record.Value[string]{
		"aws-ofi-nccl": record.Unknown[string]("not found on NCCL's search path"),
	}}
	settings := s.settings()
	for _, v := range settings {
		found.Settings[v.Name] = redact.Variable(v.Name, v.Value)
	}
	if p := s.plugins(settings); len(p) > 0 && p[0].Found && p[0].Version != "" {
		found.Libraries["aws-ofi-nccl"] = record.Known(p[0].Version)
	}
	for name, pattern := range packageVersions {
		found.Libraries[name] = record.Unknown[string]("not listed in " + efaPackageList)
		if m := pattern.FindStringSubmatch(s.line(efaPackageList)); m != nil {
			found.Libraries[name] = record.Known(m[1])
		}
	}
	return found
}
