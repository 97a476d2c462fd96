package hfcache

import (
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// CardFile is a model card. Its YAML front matter names the license.
const CardFile = "README.md"

var licenseFile = lazyregexp.New(`(?i)^(model[-_])?(licen[cs]e|copying|notice|use_policy)([-_.](model|code|weights|mit|apache(-2\.0)?))?(\.(txt|md|rst))?$`)

// IsLicense reports whether a file of a model holds terms that go with its derivatives.
func IsLicense(name string) bool { return licenseFile.MatchString(name) }

// IsNotice reports whether a file is a model's card or license. A model works without them.
func IsNotice(name string) bool { return name == CardFile || IsLicense(name) }

var snapshotDir = lazyregexp.New(`(?:^|/)models--([^/]+?)--([^/]+)/snapshots/([0-9a-f]{40})/?$`)

// ParseSnapshot returns OWNER/NAME and the commit of a directory in any Hub cache. Both are
// empty for other directories.
func ParseSnapshot(dir string) (id, commit string) {
	if m := snapshotDir.FindStringSubmatch(dir); m != nil {
		return m[1] + "/" + m[2], m[3]
	}
	return "", ""
}
