package serving

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/eval/specialtokens"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/trained"
)

// llamaStops are tokens at which llama.cpp stops because of their spelling.
var llamaStops = []string{chatMLEnd, "<|endoftext|>", "<|eot_id|>", "<|eom_id|>", "<|end_of_text|>"}

// KeepStopTokens is keepStopTokens for the run that trains on d.
func KeepStopTokens(s *record.Serving, d *data.Data, u trained.Record) {
	if len(u.StopTokens) > 0 {
		keepStopTokens(s, d.Tokenizer, templateOf(d), u)
	}
}

// keepStopTokens makes the commands for s name the model's stop tokens, if a GGUF file lacks one of them. The converter reads
// only the tokenizer's eos_token, and not generation_config.json. template may be nil.
func keepStopTokens(s *record.Serving, tok *tokenizer.Tokenizer, template *chat.Template, u trained.Record) {
	endOfText, _ := tok.EndOfText()
	known := append(templateStops(template, tok), endOfText)
	for _, token := range u.StopTokens {
		ids := tok.Encode(nil, token)
		if len(ids) != 1 || slices.Contains(known, ids[0]) || slices.Contains(llamaStops, token) {
			continue
		}
		s.StopTokens = strings.Join(u.StopTokens, " ")
		s.TextStop = s.TextStop || !tokenName.MatchString(token)
		// A server looks for stop strings in the text that it prints.
		s.SpecialTokens = s.SpecialTokens || specialtokens.IsControl(tok, ids[0])
	}
}

// stopStrings returns those of the stop tokens that a command can quote.
func stopStrings(s record.Serving) []string {
	return slices.DeleteFunc(strings.Fields(s.StopTokens), func(token string) bool { return !tokenName.MatchString(token) })
}
