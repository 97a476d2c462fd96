package report

import "testing"

func TestEscapeMarkdown(t *testing.T) {
	for in, want := range map[string]string{
		"Set train.eval_every: 5 at 12:30.": "Set `train.eval_every`: 5 at 12:30.",
		"<b>a</b> *b* ![c](d) &amp;":        "`<b>a</b>` `*b*` `![c](d)` `&amp;`",
		"@team #1 https://example.com :x:":  "`@team` `#1` `https://example.com` `:x`:",
		"`a`` b":                            "``` `a`` ``` b",
		"a\n# b":                            "`a\\n#` b",
	} {
		if got := escapeMarkdown(in); got != want {
			t.Errorf("escapeMarkdown(%q) = %q, want %q", in, got, want)
		}
	}
}

func TestPrintEscapesUserText(t *testing.T) {
	r := reportWith(t, func(f *fixture) { f.Note = "größe\x1b[2J\t\n\u009b\u202e a|b" })
	for _, doc := range []Document{r, compare(r, r), Listing{r.Entry}} {
		wantText(t, printed(t, doc, "text"), `größe\x1b[2J\t\n\u009b\u202e a|b`)
		wantText(t, printed(t, doc, "markdown"), "`größe\\x1b[2J\\t\\n\\u009b\\u202e` a")
	}
	wantText(t, printed(t, Listing{r.Entry}, "markdown"), ` a\|b |`)
}
