// Package redact removes credentials from text before it is stored: the user
// information and query of URLs, well-known token formats, and the values of this
// process's credential variables.
package redact

import (
	"bytes"
	"cmp"
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
)

// Mark replaces a secret. It needs no quoting in JSON, YAML or a URL.
const Mark = "REDACTED"

// minSecretLen keeps switches, such as HF_HUB_DISABLE_IMPLICIT_TOKEN=1, from being
// replaced wherever their value occurs.
const minSecretLen = 8

var (
	secretName = regexp.MustCompile(`(?i)(^|_)(token|secret|password|passwd|passphrase|credentials?|auth|headers|(api)?key)(_id)?$`)
	// These name an object or a record, and their values often occur in paths.
	lookupKey  = regexp.MustCompile(`(?i)(^|_)(s3|object|cache|data|dataset|model|run|partition|sort|primary)_key$`)
	userInfo   = regexp.MustCompile(`(\w://?)[^/\s"]+@`) // cleaning a path leaves one slash
	query      = regexp.MustCompile(`(\w:/[^\s"?]+\?)[^\s"'\\]*=([^\s"'\\]*[^\s"'\\,:;)\]])?`)
	token      = regexp.MustCompile(`\bhf_[A-Za-z0-9]{30,}|\bA[KS]IA[A-Z0-9]{16}\b`)
	jsonString = regexp.MustCompile(`"([^"\\]|\\.)*":?`)
)

// Text returns s without credentials.
func Text(s string) string { return replace(s, environmentSecrets()) }

// Variable returns the value of an environment variable without credentials.
func Variable(name, value string) string {
	if secretName.MatchString(name) {
		return Mark
	}
	return Text(value)
}

// JSON applies Text to the string values in the output of package json.
func JSON(document []byte) []byte {
	secrets := environmentSecrets()
	return jsonString.ReplaceAllFunc(document, func(literal []byte) []byte {
		var s string
		if bytes.HasSuffix(literal, []byte(":")) || json.Unmarshal(literal, &s) != nil {
			return literal
		}
		literal, _ = json.Marshal(replace(s, secrets))
		return literal
	})
}

func replace(s string, secrets []string) string {
	for _, secret := range secrets {
		s = strings.ReplaceAll(s, secret, Mark)
	}
	if strings.Contains(s, ":/") {
		s = query.ReplaceAllString(userInfo.ReplaceAllString(s, "${1}"+Mark+"@"), "${1}"+Mark)
	}
	return token.ReplaceAllString(s, Mark)
}

// environmentSecrets returns the longest first, because one may contain another.
func environmentSecrets() (secrets []string) {
	for _, v := range os.Environ() {
		name, value, _ := strings.Cut(v, "=")
		if value = strings.TrimSpace(value); len(value) >= minSecretLen && secretName.MatchString(name) && !lookupKey.MatchString(name) {
			secrets = append(secrets, value)
		}
	}
	slices.SortFunc(secrets, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	return secrets
}
