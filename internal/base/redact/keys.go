package redact

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// keyFormats are the credentials that their text alone identifies. Each pattern has its marker, which is faster to find.
var keyFormats = []struct {
	name, marker string
	pattern      lazyregexp.Regexp
}{
	{"a private key", "PRIVATE KEY", lazyregexp.New(`-----BEGIN [A-Z ]*PRIVATE KEY( BLOCK)?-----(?s:.{0,200})[A-Za-z0-9+/]{40}`)},
	{"a Kubernetes client's key", "client-key-data", lazyregexp.New(`client-key-data"?: *"?[A-Za-z0-9+/]{40}`)},
	{"a private key", "PuTTY-User-Key-File", lazyregexp.New(`Private-Lines: \d`)},
	{"a Kubernetes login", "clusters", lazyregexp.New(`\buser"?:\s*(?s:.{0,200}?)\b(token|password)"?: *"?[^\s"$<{]{8}`)},
	{"a Hugging Face token", "hf_", token},
	{"a Hugging Face token", "hf_oauth_", lazyregexp.New(`\bhf_oauth_[\w.-]{30}`)},
	{"an AWS access key", "AKIA", token},
	{"an AWS access key", "ASIA", token},
	{"a GitHub token", "ghp_", lazyregexp.New(`\bghp_[A-Za-z0-9]{36}`)},
	{"a GitHub token", "github_pat_", lazyregexp.New(`\bgithub_pat_\w{60}`)},
	{"a GitHub token", "gho_", lazyregexp.New(`\bgho_[A-Za-z0-9]{36}`)},
	{"a GitLab token", "glpat-", lazyregexp.New(`\bglpat-[\w-]{20}`)},
	{"a Slack token", "xox", lazyregexp.New(`\bxox[abp]-\d{8,}-[\w-]{20}`)},
	{"a Google API key", "AIza", lazyregexp.New(`\bAIza[\w-]{35}`)},
	{"an API key", "sk-", lazyregexp.New(`\bsk-([A-Za-z0-9]{32}|(proj|ant|or|svcacct)-[\w-]{32})`)},
}

// placeholder marks the keys of manuals and templates.
var placeholder = lazyregexp.New(`EXAMPLE|(?i:x{8})`)

var (
	// assignment matches a line that only gives a name a long literal, as in a script, an INI file or YAML.
	assignment  = lazyregexp.New(`(?m)^[ \t]*(?:export )?([A-Za-z][\w.-]{0,63})[ \t]*[=:][ \t]*["']?([\w+/=.:@%?&~-]{16,})["']?[ \t\r]*$`)
	urlPassword = lazyregexp.New(`://[^/:@]*:([^/@]+)@`)
)

// FindKey names the kind of a private key or credential in a file's content, or returns "". A credential has a
// well-known format, or looks random and is assigned to a secret's name or is a URL's password.
func FindKey(content string) string {
	isReal := func(key string) bool { return !placeholder.MatchString(key) }
	for _, f := range keyFormats {
		if strings.Contains(content, f.marker) && slices.ContainsFunc(f.pattern.FindAllString(content, -1), isReal) {
			return f.name
		}
	}
	for _, match := range assignment.FindAllStringSubmatch(content, -1) {
		name, value := match[1], match[2]
		login := urlPassword.FindStringSubmatch(value)
		isSecret := isSecretName(name) && namesSecret(name, value) && randomText.MatchString(value) && !strings.Contains(value, "://")
		if isReal(value) && (isSecret || login != nil && randomText.MatchString(login[1])) {
			return "a credential in " + name
		}
	}
	return ""
}
