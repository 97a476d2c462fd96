package chat

import "testing"

func TestExportedTemplateDefaultsToTrainedThinking(t *testing.T) {
	const messages = "\n{% for m in messages %}{{ m.content }}{% endfor %}"
	for authors, source := range map[Thinking]string{
		ThinkingOn:  messages + `{{ 'false' if enable_thinking is false else 'true' }}`,
		ThinkingOff: messages + `{{ 'true' if enable_thinking is true else 'false' }}`,
	} {
		base := must(New(source, ""))
		for _, trained := range []Thinking{ThinkingOff, ThinkingOn} {
			exported, changed := base.SourceDefaultingTo(trained)
			if changed != (trained != authors) || changed != (exported != source) {
				t.Errorf("default %s, trained %s: changed is %t for %q", authors, trained, changed, exported)
			}
			elsewhere := must(newTemplate(exported, nil)) // as another program compiles it
			for explicit, want := range map[Thinking]Thinking{"": trained, ThinkingOff: ThinkingOff, ThinkingOn: ThinkingOn} {
				got := must(elsewhere.Render(Conversation{Messages: []Message{{Role: User, Content: "Q"}}, thinking: explicit}, true))
				if got != "\nQ"+string(want) {
					t.Errorf("default %s, trained %s, explicit %q: got %q", authors, trained, explicit, got)
				}
			}
			// A resumed run keeps its fingerprint, and a second stage with both modes removes the line.
			loaded := must(New(exported, ""))
			if mixed, removed := loaded.SourceDefaultingTo(""); loaded.Digest() != base.Digest() || mixed != source || removed != changed {
				t.Errorf("default %s, trained %s: the export loads as %q", authors, trained, mixed)
			}
		}
	}
}
