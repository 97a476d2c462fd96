package deploy

import "regexp"

var (
	credentialName = regexp.MustCompile(`(?i)(^|[_-])(token|secret|password|passwd|(api|access|secret|private)[_-]?key)$`)
	// credentialValue matches Hugging Face tokens, AWS key ids, and URLs with a
	// password or a signature.
	credentialValue = regexp.MustCompile(`\bhf_[A-Za-z0-9]{30,}|\bA[KS]IA[A-Z0-9]{16}\b|://[^/\s@]*:[^/\s@]+@|(?i:://\S*[?&][\w-]*(signature|sig|token|credential|key)=)`)
)

// isCredential reports whether a named value looks like a secret.
func isCredential(name, value string) bool {
	switch value {
	case "", "0", "1", "true", "false": // switches, such as HF_HUB_DISABLE_IMPLICIT_TOKEN
		return false
	}
	return credentialName.MatchString(name) || credentialValue.MatchString(value)
}

func redact(name, value string) string {
	if isCredential(name, value) {
		return "(redacted)"
	}
	return value
}
