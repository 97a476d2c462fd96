package fetch

import (
	"os"
	"strings"
	"testing"
)

func TestChatTemplateLocalNames(t *testing.T) {
	t.Setenv("HF_HUB_OFFLINE", "1")
	t.Setenv("HF_HUB_CACHE", t.TempDir())
	t.Chdir(t.TempDir())
	if err := os.MkdirAll("models/base", 0o777); err != nil {
		t.Fatal(err)
	}
	if got, err := ChatTemplate(t.Context(), "models/base", "", nil); got != "models/base" || err != nil {
		t.Errorf("a directory became %q, %v", got, err)
	}
	for name, want := range map[string]string{
		"templates/chat.jinja": "no such file",
		"chat":                 "no such file",
		"models/bass":          "neither a directory nor cached",
		"{{ messages }}":       "save it in a file",
	} {
		_, err := ChatTemplate(t.Context(), name, "", nil)
		if err == nil || !strings.HasPrefix(err.Error(), "data.chat_template: ") || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
}
