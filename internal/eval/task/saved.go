package task

import (
	"bytes"
	"encoding/json"

	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/record"
)

// savedOutcome is the form of an Outcome in a checkpoint.
type savedOutcome struct {
	Fingerprint []byte               `json:"fingerprint"`
	Correct     []byte               `json:"correct"` // one bit per example
	Wrong       []record.WrongAnswer `json:"wrong"`
	Replies     []byte               `json:"replies_digest,omitempty"`
	Influence   []float32            `json:"influence,omitempty"`
	record.TaskDetails
}

// EncodeOutcome returns an outcome of this task as JSON. Its texts, which are only shown, lose their credentials.
func (t *Task) EncodeOutcome(o *Outcome) []byte {
	s := savedOutcome{
		t.Fingerprint(), make([]byte, (len(o.correct)+7)/8), redact.Value(o.wrong),
		o.digest, o.influence, redact.Value(o.details),
	}
	for i, correct := range o.correct {
		if correct {
			s.Correct[i/8] |= 1 << (i % 8)
		}
	}
	encoded, _ := json.Marshal(s) // its numbers are finite
	return encoded
}

// DecodeOutcome reverses EncodeOutcome. It returns nil unless encoded is an outcome of
// the same examples.
func (t *Task) DecodeOutcome(encoded []byte) *Outcome {
	var s savedOutcome
	if json.Unmarshal(encoded, &s) != nil || !bytes.Equal(s.Fingerprint, t.Fingerprint()) || 8*len(s.Correct) < len(t.examples) {
		return nil
	}
	o := &Outcome{correct: make([]bool, len(t.examples)), wrong: s.Wrong, digest: s.Replies, influence: s.Influence, details: s.TaskDetails}
	for i := range o.correct {
		o.correct[i] = s.Correct[i/8]>>(i%8)&1 == 1
	}
	return o
}
