package rayjob

import _ "embed"

// Role is the manifest of the permissions that this package's commands need.
//
//go:embed rbac.yaml
var Role string
