package modelcard

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/internal/export/serving"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/trained"
)

const (
	commit   = "0123456789abcdef0123456789abcdef01234567"
	snapshot = "/home/ann/hub/models--acme--small_v2/snapshots/" + commit
)

func dirWith[T string | []byte](t *testing.T, files map[string]T) string {
	dir := t.TempDir()
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// render returns the files of an export without a record.
func render(kind Kind, b Base, t Training) map[string][]byte {
	return card{Base: b, kind: kind, training: t}.render()
}

func TestLicenseMetadata(t *testing.T) {
	const mit, other = "license: mit\n", "license: other\n"
	front := func(yaml string) string { return "---\n" + yaml + "---\n# Title\n\n---\nlicense: body\n---\n" }
	for name, c := range map[string]struct{ readme, want, err string }{
		"plain":           {readme: front(mit), want: mit},
		"BOM":             {readme: "\ufeff" + front(mit), want: mit},
		"CRLF":            {readme: strings.ReplaceAll(front(mit), "\n", "\r\n"), want: mit},
		"blanks":          {readme: "\n--- \nlicense: ' MIT ' # ours\n---\t", want: mit},
		"repeated key":    {readme: front("tags: [a]\ntags: [b]\n" + mit), want: mit},
		"nested fields":   {readme: front("model-index:\n- results: [{license: x}]\n" + mit), want: mit},
		"alias":           {readme: front("a: &l mit\nlicense: *l\n"), want: mit},
		"list":            {readme: front("license:\n- mit\n- cc-by-4.0\n"), want: "license:\n    - mit\n    - cc-by-4.0\n"},
		"list of one":     {readme: front("license: [mit]\n"), want: mit},
		"empty file":      {},
		"no front matter": {readme: "# Title\nlicense: mit\n"},
		"empty":           {readme: front("")},
		"unclosed":        {readme: "---\n" + mit},
		"not a mapping":   {readme: front("- license\n")},
		"null":            {readme: front("license:\n")},
		"invalid YAML":    {readme: front(mit + "a: b: c\n"), err: "README.md: yaml: line 3"},
		"other":           {readme: front(other + "license_name: acme\nlicense_link: https://acme.example/terms\n"), want: other + "license_name: acme\nlicense_link: https://acme.example/terms\n"},
		"free text":       {readme: front("license: Acme License (v2)\n"), want: other + "license_name: acme-license-v2\n"},
		"carried link":    {readme: front(other + "license_link: ./LICENSE\n"), want: other + "license_link: LICENSE\n"},
		"link in repo":    {readme: front(other + "license_link: legal/terms.pdf\n"), want: other + "license_link: https://huggingface.co/acme/small_v2/blob/" + commit + "/legal/terms.pdf\n"},
		"local paths":     {readme: front("license: /home/ann/terms\nlicense_name: ../terms\nlicense_link: /home/ann/terms\n"), want: other},
		"login":           {readme: front(other + "license_link: https://ann:pw@acme.example/terms\n"), want: other},
		"query":           {readme: front(other + "license_link: https://acme.example/terms?sig=1\n"), want: other},
		"bucket":          {readme: front(other + "license_link: s3://private/terms\n"), want: other},
		"markup":          {readme: front("license: \"x\\n---\\n`<b>\"\nlicense_name: \"a`](b)\"\n"), want: other},
	} {
		base, err := ReadBase(snapshot, dirWith(t, map[string]string{"README.md": c.readme, "LICENSE": "terms"}))
		if (err != nil) != (c.err != "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%s: error %v, want %q", name, err, c.err)
		}
		files := render(Full, base, Training{})
		_, got, _ := strings.Cut(string(files["README.md"]), "base_model_relation: finetune\n")
		if got, _, _ = strings.Cut(got, "library_name:"); got != c.want || string(files["LICENSE"]) != "terms" {
			t.Errorf("%s: metadata %q and LICENSE %q, want %q and the file", name, got, files["LICENSE"], c.want)
		}
	}
}

func finishedRun() (map[string]string, *record.Run) {
	settings := map[string]string{
		"model": "/home/ann/base", "data.path": "[hf://datasets/acme/pairs?split=train /home/ann/my rows.jsonl s3://private/rows]",
		"data.system": "Be secretive.", "data.template.prompt": "Secret {{ q }}", "data.sequence_length": "512",
		"train.objective": "dpo", "train.dpo.beta": "0.1", "train.dpo.sft_weight": "0", "train.steps": "0", "train.epochs": "2",
		"train.lora.rank": "8", "train.lora.alpha": "0", "train.lora.targets": "[q_proj v_proj]", "train.lr": "5e-06", "train.schedule": "a|b\n",
	}
	return settings, &record.Run{
		ExportedStep: 14, Note: "secret", DatasetRevisions: map[string]string{"acme/pairs@main": commit},
		Model: record.Model{AdapterParameters: 100},
		Data: record.Data{
			Documents:        record.Known[int64](150),
			Tokens:           record.Known[int64](9000),
			HeldOutDocuments: record.Known[int64](12),
			LeakedTaskRows:   1,
		},
		Figures: record.Figures{
			Steps:                 record.Known[int64](36),
			HeldOutLoss:           record.Known(0.5),
			HeldOutRewardAccuracy: record.Known(0.75),
			HeldOutRewardMargin:   record.Known(1.5),
		},
	}
}

func TestAdapterCard(t *testing.T) {
	base, err := ReadBase(snapshot, dirWith(t, map[string]string{"README.md": "---\nlicense: mit\n---\n", "LICENSE.txt": "a", "Notice": "b", "license_plates.txt": "rows"}))
	if err != nil {
		t.Fatal(err)
	}
	settings, rec := finishedRun()
	dir := dirWith(t, card{Base: base, kind: Adapter, training: Describe(settings, rec), adapter: serving.Adapter{Rank: 8}}.render())
	rec.Task = &record.Task{
		Metric: "exact_match", Examples: 50, Before: &record.TaskScore{Accuracy: 0.1},
		Score: record.TaskScore{Accuracy: 0.8, Interval: [2]float64{0.67, 0.888}, Wrong: []record.WrongAnswer{{Prompt: "secret"}}},
	}
	if err := AddResults(dir, rec); err != nil {
		t.Fatal(err)
	}
	got, _ := os.ReadFile(filepath.Join(dir, "README.md"))
	want, _ := os.ReadFile(filepath.Join("testdata", "adapter.txt"))
	if diff := cmp.Diff(string(want), string(got)); diff != "" {
		t.Errorf("card (-want +got):\n%s", diff)
	}
	training, _ := ReadTraining(dir)
	if carried, direct := render(Merged, base, training), render(Merged, base, Describe(settings, rec)); !cmp.Equal(carried, direct) {
		t.Errorf("the card of the merged adapter is\n%s\nwant\n%s", carried["README.md"], direct["README.md"])
	}
}

func TestLocalBaseKeepsLicenseAndAncestor(t *testing.T) {
	base, _ := ReadBase(snapshot, dirWith(t, map[string]string{"README.md": "---\nlicense: other\nlicense_name: acme\nlicense_link: LICENSE\n---\n", "LICENSE": "terms"}))
	for generation := range 2 {
		dir := dirWith(t, render(Full, base, Training{}))
		base, _ = ReadBase(dir, dir)
		files := render(Full, base, Training{})
		const want = "---\nbase_model: acme/small_v2\nbase_model_relation: finetune\nlicense: other\nlicense_name: acme\nlicense_link: LICENSE\n"
		card := string(files["README.md"])
		if !strings.HasPrefix(card, want) || strings.Contains(card, dir) || string(files["LICENSE"]) != "terms" {
			t.Errorf("generation %d has LICENSE %q and the card\n%s", generation, files["LICENSE"], card)
		}
	}
}

func TestForeignCardGivesOnlyItsLicense(t *testing.T) {
	model := dirWith(t, map[string]string{"README.md": "---\nlicense: mit\nbase_model: acme/pretrained\n---\n"})
	adapter := dirWith(t, map[string]string{"README.md": "---\nlicense: cc-by-nc-4.0\ndatasets: [ann/rows]\n---\n\n## Details\n/home/ann\n"})
	base, _ := ReadBase(model, model, adapter)
	training, _ := ReadTraining(adapter)
	card := string(render(Merged, base, training)["README.md"])
	if strings.Contains(card, "acme") || strings.Contains(card, "ann") || !strings.Contains(card, "`mit`, `cc-by-nc-4.0`") {
		t.Errorf("the card is\n%s", card)
	}
}

func TestCardSaysHowToServe(t *testing.T) {
	for _, kind := range []Kind{Adapter, Merged} {
		card := string(card{kind: kind, ImageTokens: 300, adapter: serving.Adapter{Experts: true}}.render()["README.md"])
		for text, want := range map[string]bool{"pipeline_tag: image-text-to-text": true, "--image-max-tokens 300": true, "merge it first": kind == Adapter} {
			if strings.Contains(card, text) != want {
				t.Errorf("kind %d has %q: want %t", kind, text, want)
			}
		}
	}
}

func TestCardHasImageMinimum(t *testing.T) {
	for minimum, want := range map[int]string{0: "`--image-max-tokens 32`", 30: "`--image-min-tokens 30 --image-max-tokens 32`"} {
		card := string(card{kind: Merged, ImageTokens: 32, ImageMinTokens: minimum}.render()["README.md"])
		if !strings.Contains(card, want) {
			t.Errorf("the card lacks %s:\n%s", want, card)
		}
	}
}

func TestExampleFollowsTheRows(t *testing.T) {
	chats := trained.Record{Chat: true, Variables: `{"persona":"Private","reasoning_effort":"low","brief":true}`}
	shared := chats
	shared.Prompts = &trained.Prompts{Variables: chats.Variables}
	text := Describe(map[string]string{"data.path": "[book.txt]"}, new(record.Run))
	images := chats
	images.ImageTokens = 8
	examples := Describe(map[string]string{"data.path": "[rows.jsonl]"}, &record.Run{Figures: record.Figures{Examples: record.Known[int64](8)}})
	for name, c := range map[string]struct {
		card card
		want string // empty for no example
	}{
		"plain text":    {card{training: text}, `inputs = tokenizer(text, `},
		"whole rows":    {card{training: examples, WholeRows: true, recorded: true}, "greedy continuation"},
		"random tokens": {card{training: Describe(map[string]string{"data.path": "[random]"}, new(record.Run))}, ""},
		"unknown rows":  {card{}, ""},
		"images":        {card{Record: images, recorded: true}, "inputs = processor.apply_chat_template("},
		"NF4":           {card{Record: chats, recorded: true, quantizedBase: true}, "quantization_config=nf4"},
		"NF4 experts":   {card{Record: chats, recorded: true, quantizedBase: true, hasExperts: true}, "Merge it"},
		"variables":     {card{Record: chats, recorded: true}, `variables = {"brief": True, "persona": "TEXT", "reasoning_effort": "low"}  #`},
		"with prompts":  {card{Record: shared, recorded: true}, `variables = {"persona": "Private", "reasoning_effort": "low", "brief": True}` + "\n"},
	} {
		c.card.pretrained, c.card.kind = true, Adapter
		if got := c.card.example(); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: want %q in the example:\n%s", name, c.want, got)
		}
	}
	carried, _ := ReadTraining(dirWith(t, render(Adapter, Base{pretrained: true}, text)))
	if !carried.plainText {
		t.Error("a merge of an adapter for plain text loses the example")
	}
}
