package redact

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// A prompt is given to the model again, by eval and by servers, so it keeps the URLs that have no credential.

// promptKeys are the last parts of the config keys and JSON fields that hold text for or from a model.
var promptKeys = strings.Fields(`system instruction prompt prompts text completion chosen rejected each answer question missing extra
	request tools variables expected got reply content reasoning_content arguments`)

var (
	word = lazyregexp.New(`[^\s"]+`)
	// secretParameter matches a URL with a parameter that is named like a secret, or with a login or a value that looks random.
	secretParameter = lazyregexp.New(`(?i):/.*[?&;#][\w.-]*` +
		`(signature|sig|token|credentials?|key|secret|pass|passw(or)?d|pwd|auth|authorization|jwt|hmac|session|sid)(_?id)?=` +
		`|:/.*\?.*(=|%3D).*([a-z0-9]{16}|[a-f0-9-]{32})|://[\w.~+-]{16,}@`)
)

// IsPromptKey reports whether a config key or a JSON field, with or without its sections, holds text for or from a model.
func IsPromptKey(key string) bool {
	return slices.Contains(promptKeys, key[strings.LastIndex(key, ".")+1:])
}

// Field returns the value of a config key or a JSON field as YAML and JSON store it.
func Field(key, value string) string {
	return replaceNested(value, environmentSecrets(), ruleFor(key))
}

// rule removes credentials from a text. secrets are those of the environment.
type rule func(s string, secrets []string) string

func ruleFor(key string) rule {
	if IsPromptKey(key) {
		return replaceInPrompt
	}
	return replace
}

func replaceInPrompt(s string, secrets []string) string {
	s = replaceTokens(replaceValues(s, secrets))
	if !strings.Contains(s, ":/") && !strings.Contains(s, "@") {
		return s
	}
	return word.ReplaceAllStringFunc(s, func(w string) string {
		if strings.Contains(w, ":") && (HasCredential(w) || secretParameter.MatchString(w)) {
			return replace(w, nil)
		}
		return w
	})
}
