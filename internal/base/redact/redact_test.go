package redact

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestText(t *testing.T) {
	t.Setenv("WANDB_API_KEY", "planted-key\n")
	t.Setenv("S3_KEY", "part-?.parquet")
	t.Setenv("ALL_PROXY", "me:pass/word@proxy")
	t.Setenv("DB_PASSWORD", "planted-key-2")
	t.Setenv("HF_HUB_DISABLE_IMPLICIT_TOKEN", "true")
	for in, want := range map[string]string{ // "" means unchanged
		"planted-key, planted-key-2":                 "REDACTED, REDACTED",
		"https://me:p@ss@host/a@b":                   "https://REDACTED@host/a@b",
		"stat https:/token@host/a?sig=x: gone":       "stat https:/REDACTED@host/a?REDACTED: gone",
		`[s3://b/k?a=1,2&s=x==, "s3://b/k?s=y"]`:     `[s3://b/k?REDACTED, "s3://b/k?REDACTED"]`,
		"hf_" + strings.Repeat("x", 34):              "REDACTED",
		"s3://bucket/part-?.parquet":                 "",
		"host:5000/ray@sha256:ab is true":            "",
		"hf://datasets/o/n@v1?config=en&split=x":     "",
		"[hf:/datasets/o/n?split=a s3://b?s=y]":      "[hf:/datasets/o/n?split=a s3://b?REDACTED]",
		"hf://datasets/o/n?split=a,s3://b?s=y":       "hf://datasets/o/n?REDACTED",
		"hf://datasets/o/n?split=a&token=x":          "hf://datasets/o/n?REDACTED",
		"s3://b/part-?/year=2026/*.parquet":          "",
		"--env HTTPS_PROXY=me:p@ss@host:3128":        "--env HTTPS_PROXY=REDACTED@host:3128",
		"ray:2.58@sha256:" + strings.Repeat("1", 64): "",
		"proxy me:pass/word@proxy failed":            "proxy REDACTED@proxy failed",
		"Qwen/Qwen2.5-1.5B@main":                     "",
	} {
		if got, want := Text(in), cmp.Or(want, in); got != want || Text(got) != got {
			t.Errorf("Text(%q) = %q, want %q", in, got, want)
		}
	}
}

func TestJSONKeepsKeysAndNumbers(t *testing.T) {
	t.Setenv("A_TOKEN", "12345678")
	t.Setenv("B_TOKEN", `a"b<c>d\e`)
	got := string(JSON([]byte(`{"12345678": [12345678, "12345678", "a\"b\u003cc\u003ed\\e", "http://h/?a=1\u0026b=2"]}`)))
	if want := `{"12345678": [12345678, "REDACTED", "REDACTED", "http://h/?REDACTED"]}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestIsCredential(t *testing.T) {
	if IsCredential("TEXT_KEY", "instruction") || IsCredential("AUTH", "v2") || IsCredential("REPO", "ssh://git@host/a") {
		t.Error("an option was taken for a credential")
	}
	secrets := []string{
		"SSH_PRIVATE_KEY=x", "DB_PASSWD=x", "WANDB_APIKEY=x", "GPG_PASSPHRASE=x", "AWS_ACCESS_KEY_ID=x", "x-api-key=x",
		"PASSWORD=/hunter2", "AWS_SECRET_ACCESS_KEY=/aBcDeFgH0/iJkLmNoP", "OPENAI_KEY=0123456789", "OTLP_HEADERS=auth=0123456789",
		"ANY=hf_" + strings.Repeat("x", 34), "HTTPS_PROXY=http://me:pass@proxy", "URL=https://host/a?X-Amz-Signature=1",
		"HTTPS_PROXY=me:pass@proxy:3128", "https_proxy=me:pass@proxy", "ALL_PROXY=socks5://me:p/ss@proxy", "HTTP_PROXY=t0ken@proxy:80",
		"URL=https://t0ken@host", "REPO=git+https://t0ken@host/a.git", "DB=me:pass@db:5432/name",
		"PGPASSWORD=x", "DB_PASS=x", "MYSQL_PWD=x", "HF_TOKEN_2=x", "SECRET_KEY=x", "VAULT_TOKEN_ID=x", "SESSION_COOKIE=id=0123456789",
		"SLACK_WEBHOOK_URL=https://hooks.example/T0/B0", "API_KEY_PROD=3f9a0c1b7d2e4a68", "JUDGE_KEYS=3f9a0c1b7d2e4a68,other",
	}
	others := []string{
		"HF_HUB_DISABLE_IMPLICIT_TOKEN=1", "USE_TOKEN=False", "HF_TOKEN=", "HF_TOKEN_PATH=/run/secrets/token",
		"GOOGLE_APPLICATION_CREDENTIALS=/var/secrets/account", "GOOGLE_APPLICATION_CREDENTIALS=account.json", "SSH_PRIVATE_KEY=~/.ssh/id",
		"S3_KEY=data/train", "TOKENIZERS_PARALLELISM=maybe", "HTTPS_PROXY=http://proxy:3128",
		"HTTPS_PROXY=proxy:3128", "PAGE=https://host/@me", "OWNER=me@example.com", "DATA=hf://datasets/o/n@v1?config=en",
		"MAX_TOKENS=4096", "SECRET_NAME=training-secrets-v2", "SECTION_HEADER=## Final answer", "MONKEY=a long name", "PWD=/work",
	}
	for i, assignment := range append(secrets, others...) {
		name, value, _ := strings.Cut(assignment, "=")
		want := i < len(secrets)
		if got, redacted := IsCredential(name, value), Variable(name, value) != value; got != want || redacted != want {
			t.Errorf("%s: credential %v, redacted %v; want %v", assignment, got, redacted, want)
		}
	}
}

func TestHTMLKeepsMarkup(t *testing.T) {
	t.Setenv("A_TOKEN", "a<b&c+d'e")
	got := string(HTML([]byte(`<td title="https://me:pw@h">https://h/?a=1&amp;b=2</td><td>a&lt;b&amp;c&#43;d&#39;e</td><td>1&#43;1</td>`)))
	if want := `<td title="https://REDACTED@h">https://h/?REDACTED</td><td>REDACTED</td><td>1&#43;1</td>`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestEncodedTextIsRedactedAsPlainText(t *testing.T) {
	t.Setenv("JUDGE_TOKEN", `a<b&"c"-12345`)
	wrap := func(text string) string {
		encoded, _ := json.Marshal(map[string]string{"content": text})
		return string(encoded)
	}
	for text, want := range map[string]string{
		"https://b.example/a.pdf?X-Amz-Algorithm=A&X-Amz-Signature=abc": "https://b.example/a.pdf?REDACTED",
		"Use:\nhf_" + strings.Repeat("a", 34):                           "Use:\nREDACTED",
		`Tools: {"a": "b\nhf_` + strings.Repeat("a", 34) + `"}`:         `Tools: {"a": "b\nREDACTED"}`,
		"https://shop.example\nhelp@shop.example":                       "https://shop.example\nhelp@shop.example",
		`The key is a<b&"c"-12345.`:                                     "The key is REDACTED.",
	} {
		if got := string(YAML(fmt.Appendf(nil, "system: %q\n", text))); got != fmt.Sprintf("system: %q\n", want) {
			t.Errorf("YAML: got %s, want %q", got, want)
		}
		for range 3 { // a prompt, a request, and the arguments of a call in a request
			if got := Value(text); got != want || Value(got) != want {
				t.Errorf("got %s, want %s", got, want)
			}
			text, want = wrap(text), wrap(want)
		}
	}
}
