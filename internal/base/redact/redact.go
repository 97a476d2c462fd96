// Package redact recognizes credentials and removes them from text before it is stored: the
// user information and query of URLs, well-known token formats, and the values of this
// process's credential variables.
package redact

import (
	"bytes"
	"cmp"
	"encoding/json"
	"html"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Mark replaces a secret. It needs no quoting in JSON, YAML or a URL.
const Mark = "REDACTED"

// minSecretLen keeps switches, such as HF_HUB_DISABLE_IMPLICIT_TOKEN=1, from being
// replaced wherever their value occurs.
const minSecretLen = 8

var (
	option    = lazyregexp.New(`^([a-z_]+|.{0,7})$`)
	signedURL = lazyregexp.New(`://[^/\s@]*:[^/\s@]+@|(?i:://\S*[?&][\w-]*(signature|sig|token|credential|key)=)`)
	userInfo  = lazyregexp.New(`(\w://?)[^/\s"]+@`) // cleaning a path leaves one slash
	query     = lazyregexp.New(`(\w+:/[^\s"?]+\?)[^\s"'\\]*=([^\s"'\\]*[^\s"'\\,:;)\]])?`)
	// Elsewhere a name alone is no secret, as in ssh://git@host.
	tokenURL  = lazyregexp.New(`(?i)\b(https?|socks\w*)://[^/\s@?#$][^/\s@?#]*@`)
	bareLogin = lazyregexp.New(`(^|[\s="',\[])[\w.%+-]+:[^\s/"']+@([\w.-]+:\d{2,5}\b)`) // USER:PASSWORD@HOST:PORT
	proxyName = lazyregexp.New(`(?i)(^|_)(https?|all|ftp|grpc|socks\d?)_proxy$`)
	s3Glob    = lazyregexp.New(`^s3:/[^?]+\?[^=]*/`) // such as part-?/year=2026
	htmlText  = lazyregexp.New(`[^<>"]+`)
	// A rendered prompt may have JSON, such as its tools, in which a token follows an escape.
	token        = lazyregexp.New(`(\b|\\[nrt]|\\u[[:xdigit:]]{4})(?:hf_[A-Za-z0-9]{30,}|A[KS]IA[A-Z0-9]{16}\b)`)
	quotedString = lazyregexp.New(`"([^"\\\n]|\\.)*"`)
	yamlKey      = lazyregexp.New(`^[ -]*(\w+):`)
	jsonString   = lazyregexp.New(`"([^"\\]|\\.)*":?`)
)

// IsCredential reports whether a variable looks like a secret, by its name or its value.
func IsCredential(name, value string) bool {
	isOption := !isSecretName(name) && option.MatchString(value) // such as TEXT_KEY=prompt; records still omit it
	return namesSecret(name, value) && !isOption || HasCredential(value) || proxyLogin(name, value) != ""
}

// HasCredential reports whether s has a well-known token, or an address with a password,
// token or signature.
func HasCredential(s string) bool {
	return token.MatchString(s) || signedURL.MatchString(s) || tokenURL.MatchString(s) || bareLogin.MatchString(s)
}

// proxyLogin returns the user information in a proxy variable, whose scheme and port are optional.
func proxyLogin(name, value string) string {
	if _, address, ok := strings.Cut(value, "://"); ok {
		value = address
	}
	if i := strings.LastIndex(value, "@"); i > 0 && proxyName.MatchString(name) {
		return value[:i]
	}
	return ""
}

// Text returns s without credentials.
func Text(s string) string { return replace(s, environmentSecrets()) }

// Variable returns the value of an environment variable without credentials.
func Variable(name, value string) string {
	if namesSecret(name, value) {
		return Mark
	}
	if login := proxyLogin(name, value); login != "" {
		value = strings.Replace(value, login+"@", Mark+"@", 1)
	}
	return Text(value)
}

// JSON applies Field to the string values in the output of package json. A value that is itself a JSON
// document, such as a recorded request, is decoded first, because its escapes would hide or fake credentials.
func JSON(document []byte) []byte {
	secrets, key := environmentSecrets(), ""
	return jsonString.ReplaceAllFunc(document, func(literal []byte) []byte {
		var s string
		if bytes.HasSuffix(literal, []byte(":")) {
			key = string(bytes.Trim(literal, `":`))
			return literal
		}
		if json.Unmarshal(literal, &s) != nil {
			return literal
		}
		if clean := replaceNested(s, secrets, ruleFor(key)); clean != s {
			literal, _ = json.Marshal(clean)
		}
		return literal
	})
}

// replaceNested applies a rule to a text that may be a JSON object or list. It keeps the spelling of what has no secret.
func replaceNested(s string, secrets []string, apply rule) string {
	if !strings.HasPrefix(s, "{") && !strings.HasPrefix(s, "[") || !json.Valid([]byte(s)) {
		return apply(s, secrets)
	}
	s = quotedString.ReplaceAllStringFunc(s, func(literal string) string {
		var value string
		_ = json.Unmarshal([]byte(literal), &value) // the document is valid
		if clean := replaceNested(value, secrets, apply); clean != value {
			encoded, _ := json.Marshal(clean)
			return string(encoded)
		}
		return literal
	})
	return replaceValues(s, secrets) // one may be a number, or JSON itself
}

// Value returns a copy of v as JSON would store it. v must survive a round trip through package json.
func Value[T any](v T) (clean T) {
	encoded, _ := json.Marshal(v)
	_ = json.Unmarshal(JSON(encoded), &clean)
	return clean
}

// YAML removes credentials from a config file, and from the decoded values of its double-quoted strings, as Field does.
func YAML(document []byte) (out []byte) {
	secrets, key := environmentSecrets(), ""
	for line := range strings.Lines(replaceValues(string(document), secrets)) {
		if match := yamlKey.FindStringSubmatch(line); match != nil { // the items of a list keep their key
			key = match[1]
		}
		out = append(out, replaceInLine(line, secrets, ruleFor(key))...)
	}
	return out
}

// replaceInLine applies a rule to the values in a line of YAML. A comment is no prompt.
func replaceInLine(line string, secrets []string, apply rule) (out string) {
	done := 0
	for _, span := range quotedString.FindAllStringIndex(line, -1) {
		literal := line[span[0]:span[1]]
		value, err := strconv.Unquote(literal)
		if err != nil {
			continue
		}
		if clean := apply(value, secrets); clean != value {
			literal = strconv.Quote(clean)
		}
		out += replace(line[done:span[0]], nil) + literal
		done = span[1]
	}
	plain, _, _ := strings.Cut(line[done:], " #")
	return out + apply(plain, nil) + replace(line[done+len(plain):], nil)
}

// HTML applies Text to the text and attribute values in the output of package html/template.
func HTML(page []byte) []byte {
	secrets := environmentSecrets()
	return htmlText.ReplaceAllFunc(page, func(escaped []byte) []byte {
		text := html.UnescapeString(string(escaped))
		if clean := replace(text, secrets); clean != text {
			return []byte(html.EscapeString(clean))
		}
		return escaped
	})
}

func replaceValues(s string, secrets []string) string {
	for _, secret := range secrets {
		s = strings.ReplaceAll(s, secret, Mark)
	}
	return s
}

func replace(s string, secrets []string) string {
	s = replaceValues(s, secrets)
	if strings.Contains(s, ":/") {
		s = query.ReplaceAllStringFunc(userInfo.ReplaceAllString(s, "${1}"+Mark+"@"), withoutQuery)
	}
	if strings.Contains(s, "@") {
		s = bareLogin.ReplaceAllString(s, "${1}"+Mark+"@${2}")
	}
	return replaceTokens(s)
}

func replaceTokens(s string) string {
	// These checks are far cheaper than the expressions, and all of a rank's output passes through here.
	if strings.Contains(s, "hf_") || strings.Contains(s, "AKIA") || strings.Contains(s, "ASIA") {
		s = token.ReplaceAllString(s, "${1}"+Mark)
	}
	return s
}

// withoutQuery keeps the queries that select data: those of hf:// paths, and wildcards on S3.
func withoutQuery(url string) string {
	location, parameters, _ := strings.Cut(url, "?")
	selectsData := strings.HasPrefix(url, "hf:/") || s3Glob.MatchString(url)
	if selectsData && !signedURL.MatchString("://?"+parameters) && !strings.Contains(parameters, ":/") {
		return url
	}
	return location + "?" + Mark
}

// environmentScan is an environment and the secrets in it.
type environmentScan struct{ environment, secrets []string }

// lastScan saves matching every variable again for each string.
var lastScan atomic.Pointer[environmentScan]

// environmentSecrets returns the secrets in the current environment. The caller must not modify them.
func environmentSecrets() []string {
	environment := os.Environ()
	scan := lastScan.Load()
	if scan == nil || !slices.Equal(scan.environment, environment) {
		scan = &environmentScan{environment, findSecrets(environment)}
		lastScan.Store(scan)
	}
	return scan.secrets
}

// findSecrets returns the longest first, because one may contain another.
func findSecrets(environment []string) (secrets []string) {
	for _, v := range environment {
		name, value, _ := strings.Cut(v, "=")
		if value = strings.TrimSpace(value); len(value) >= minSecretLen && namesSecret(name, value) {
			secrets = append(secrets, value)
		} else if login := proxyLogin(name, value); len(login) >= minSecretLen && strings.Contains(login, ":") {
			secrets = append(secrets, login)
		}
	}
	slices.SortFunc(secrets, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	return secrets
}
