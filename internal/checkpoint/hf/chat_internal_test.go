package hf

import "testing"

func TestPinPromptFixesTheDate(t *testing.T) {
	files := companions{
		"chat_template.jinja": []byte(`{% if strftime_now is defined %}{{ strftime_now("%d %b %Y") }}{% endif %}`),
		tokenizerConfigFile:   []byte(`{"chat_template": "{{ 'Today: ' ~ strftime_now('%B %Y') }}"}`),
	}
	files.pinPrompt()
	if got := string(files["chat_template.jinja"]); got != `{% if strftime_now is defined %}{{ ("26 Jul 2024") }}{% endif %}` {
		t.Errorf("chat_template.jinja is %s", got)
	}
	settings, _ := files.object(tokenizerConfigFile)
	if got := string(settings["chat_template"]); got != `"{{ 'Today: ' ~ ('July 2024') }}"` {
		t.Errorf("chat_template is %s", got)
	}
}

func TestPinPromptRulesOutBOS(t *testing.T) {
	for processor, want := range map[string]string{
		`{"type": "ByteLevel"}`: "false",
		`{"type": "TemplateProcessing", "single": [{"SpecialToken": {"id": "<s>"}}, {"Sequence": {"id": "A"}}]}`: "",
	} {
		files := companions{
			"config.json":       []byte(`{"bos_token_id": 1}`),
			"tokenizer.json":    []byte(`{"post_processor": ` + processor + `}`),
			tokenizerConfigFile: []byte(`{"bos_token": null}`),
		}
		files.pinPrompt()
		settings, _ := files.object(tokenizerConfigFile)
		if got := string(settings["add_bos_token"]); got != want {
			t.Errorf("%s: add_bos_token is %q, want %q", processor, got, want)
		}
	}
}
