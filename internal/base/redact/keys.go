package redact

import (
	"bytes"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// keyFormats are the credentials that their text alone identifies. Each pattern has its marker, which is faster to find.
var keyFormats = []struct {
	name, marker string
	pattern      lazyregexp.Regexp
}{
	{"a private key", "PRIVATE KEY", lazyregexp.New(`-----BEGIN [A-Z ]*PRIVATE KEY( BLOCK)?-----(?s:.{0,200})[A-Za-z0-9+/]{40}`)},
	{"a Kubernetes client's key", "client-key-data", lazyregexp.New(`client-key-data"?: *"?[A-Za-z0-9+/]{40}`)},
	{"a Kubernetes token", "current-context", lazyregexp.New(`\btoken"?: *"?[\w.:-]{16}`)},
	{"a Hugging Face token", "hf_", token},
	{"an AWS access key", "AKIA", token},
	{"an AWS access key", "ASIA", token},
	{"a GitHub token", "ghp_", lazyregexp.New(`\bghp_[A-Za-z0-9]{36}`)},
	{"a GitHub token", "github_pat_", lazyregexp.New(`\bgithub_pat_\w{60}`)},
	{"a Google API key", "AIza", lazyregexp.New(`\bAIza[\w-]{35}`)},
	{"an API key", "sk-", lazyregexp.New(`\bsk-([A-Za-z0-9]{32}|(proj|ant|or|svcacct)-[\w-]{32})`)},
}

// FindKey names the kind of a private key or well-known credential in a file's content, or returns "".
func FindKey(content []byte) string {
	for _, f := range keyFormats {
		if bytes.Contains(content, []byte(f.marker)) && f.pattern.MatchString(string(content)) {
			return f.name
		}
	}
	return ""
}
