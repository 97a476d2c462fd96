package data

import (
	"fmt"
	"strings"
	"testing"
)

func TestLabelsAreNotTrainedAsPlainText(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, "")}
	annotated := func(column string) map[string]string {
		return map[string]string{"d/a.jsonl": numbered(`{"text": "Oslo has %d ships", `+column+`}`, 20)}
	}
	folders := func(names ...string) map[string]string {
		files := map[string]string{}
		for i := range minClassTexts * len(names) {
			files[fmt.Sprintf("d/%s/%d.txt", names[i%len(names)], i)] = fmt.Sprint("Review ", i)
		}
		return files
	}
	const label = "set data.format to text"
	for name, c := range map[string]struct {
		files map[string]string
		want  string // "" if the text is trained
	}{
		"table":          {map[string]string{"d/sms.txt": numbered("ham\tSee you at %d\nspam\tWin %[1]d now", 30)}, label},
		"parallel files": {map[string]string{"d/text.txt": numbered("Tweet %d", 60), "d/labels.txt": strings.Repeat("0\n1\n", 30)}, label},
		"semicolons":     {map[string]string{"d/a.txt": numbered("I won %d;joy\nI lost %[1]d;anger", 30)}, label},
		"fastText":       {map[string]string{"d/a.txt": numbered("__label__a Text %d", 60)}, label},
		"captions":       {map[string]string{"d/a.txt": "image,caption\n" + numbered("%d.jpg,A dog, running.", 60)}, label},
		"classes":        {folders("neg", "pos"), label},
		"sorted labels":  {map[string]string{"d/a.txt": numbered("1\tReview %d", 12)}, label},
		"middle label":   {map[string]string{"d/a.txt": numbered("%d\t1\tA review", 12)}, label},
		"translations":   {map[string]string{"d/a.txt": numbered("Ship %d is late.\tSchiff %[1]d kommt spät.", 12)}, label},
		"CSV":            {map[string]string{"d/a.txt": "question,answer\n" + numbered(`Ship %d?,"Late, again."`, 12)}, label},
		"leading label":  {map[string]string{"d/a.txt": numbered("0 dull film %d\n1 fine film %[1]d", 30)}, label},
		"parallel lines": {map[string]string{"d/a.en.txt": numbered("Ship %d", 100), "d/a.de.txt": numbered("Schiff %d", 100)}, label},
		"line classes":   {map[string]string{"d/pos.txt": numbered("Fine film %d", 70), "d/neg.txt": numbered("Dull film %d", 50)}, label},
		"hashes":         {map[string]string{"d/a.txt": numbered("AB%d 0.0 6.9##a person sits down.", 12)}, label},
		"colons":         {map[string]string{"d/a.txt": numbered("%d::A film::Comedy", 12)}, label},
		"long delimiter": {map[string]string{"d/a.txt": numbered("L%d +++$+++ ANN +++$+++ Hello.", 12)}, label},
		"bars":           {map[string]string{"d/a.txt": numbered("Ship %d? ||| Late.", 12)}, label},
		"books":          {map[string]string{"d/emma.txt": numbered("Ship %d\nis late.\n", 40), "d/kim.txt": numbered("Boat %d\nis here.\n", 30)}, ""},
		"indented books": {map[string]string{"d/春.txt": numbered("\u3000\u3000船%d。", 60), "d/秋.txt": numbered("\u3000\u3000车%d。", 70)}, ""},
		"subtitles":      {map[string]string{"d/my talk.txt": numbered("so ship %d", 60), "d/a vlog.txt": numbered("and boat %d", 70)}, ""},
		"special tokens": {map[string]string{"d/a.txt": numbered("Ship %d<|sep|>is late.", 12)}, ""},
		"chat log":       {map[string]string{"d/a.txt": numbered("1/2/21, 10:%d - Ann: Hello!", 60)}, ""},
		"shards":         {map[string]string{"d/a1.txt": numbered("Ship %d", 100), "d/a2.txt": numbered("Boat %d", 100)}, ""},
		"sums":           {map[string]string{"d/a.txt": numbered("0 + %d = %[1]d\n1 * %[1]d = %[1]d", 30)}, ""},
		"CoNLL":          {map[string]string{"d/a.txt": numbered("Oslo B-LOC\nhas O\n%d O\n", 30)}, label},
		"numbers":        {map[string]string{"d/a.txt": numbered("0.%d -1.5e-3", 12)}, label},
		"Python rows":    {map[string]string{"d/a.txt": numbered("{'question': 'Ship %d?', 'answer': 'Late.'}", 12)}, label},
		"clauses":        {map[string]string{"d/a.txt": numbered("Ship %d is late, as usual,", 60)}, ""},
		"list":           {map[string]string{"d/a.txt": numbered("- Ship %d is late", 60)}, ""},
		"years":          {folders("2020", "2021"), ""},
		"verses":         {map[string]string{"d/a.txt": numbered("1:%d\tVerse %[1]d", 60)}, ""},
		"indented":       {map[string]string{"d/a.txt": numbered("\tParagraph %d", 60)}, ""},
		"refrain":        {map[string]string{"d/a.txt": strings.Repeat("Row, row\nyour boat\n", 60)}, ""},
		"entities":       {annotated(`"entities": [{"text": "Oslo", "type": "LOC"}]`), `column "entities"`},
		"by type":        {annotated(`"entities": {"LOC": ["Oslo"]}`), `column "entities"`},
		"offsets":        {annotated(`"marks": [[0, 4, "LOC"]]`), `column "marks"`},
		"intents":        {annotated(`"intents": ["count", "port"]`), `column "intents"`},
		"summary":        {annotated(`"tldr": "A port with a fleet of %[1]d0"`), `column "tldr"`},
		"audio":          {annotated(`"file": "clips/%[1]d.wav"`), `audio in its column "file"`},
		"counts":         {annotated(`"likes": %[1]d, "meta": {"source": "Daily %[1]d"}`), ""},
		"tweet":          {annotated(`"entities": {"hashtags": [], "urls": [{"expanded_url": "https://example.com"}]}`), ""},
		"tags":           {annotated(`"tags": ["Oslo"], "scores": [[0, 4, 0.5]]`), ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := tolerantSettings(t, c.files)
			s.WholeRows = true
			if c.want != "" {
				_, err := Open(t.Context(), s, o)
				wantError(t, err, "would be read as plain text", c.want)
				if c.want == label {
					s.Format = FormatText
				} else {
					s.Rows = "text"
				}
			}
			openLogged(t, s, o)
		})
	}
}

func TestCaptionsOfOtherFilesAreNotTrainedAsPlainText(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, "")}
	for _, extension := range []string{"pdf", "wav", "svg"} {
		for sentences, stops := range map[int]bool{1: true, 100: false} {
			files := map[string]string{}
			for i := range 8 {
				files[fmt.Sprintf("d/%d.%s", i, extension)] = "\x00"
				files[fmt.Sprintf("d/%d.txt", i)] = strings.Repeat(fmt.Sprintf("A chart of %d ships. ", i), sentences)
			}
			s := tolerantSettings(t, files)
			if stops {
				_, err := Open(t.Context(), s, o)
				wantError(t, err, "8 other files, which its text files are read without", "set data.include to '*.txt'")
				s.Include = []string{"*.txt"}
			}
			openLogged(t, s, o)
		}
	}
}
