package inference

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/trained"
)

// loadTrained reads how the job's model was trained.
func (j Job) loadTrained(ctx context.Context) trained.Model {
	m := trained.Load(ctx, j.Config.Model, j.Model.Name)
	if m.ConfigErr != nil {
		j.Log("warning: %v", m.ConfigErr)
	}
	return m
}

// chatFormat returns the system prompt and the instruction of a chat without rows: those of the flags, or else of training.
func (j Job) chatFormat(m trained.Model) (system string, instruction rowdecode.Instruction, _ error) {
	system, instruction = j.Rows.System, rowdecode.ParseInstruction(j.Rows.Instruction)
	var used []string
	switch key := trained.SystemKey; {
	case slices.Contains(j.Explicit, key):
	case m.Lacks(key):
		return "", instruction, exit.User(m.LackError(key, "--system "))
	case m.System != "":
		system, used = m.System, append(used, "the system prompt")
	}
	switch key := trained.InstructionKey; {
	case slices.Contains(j.Explicit, key):
	case m.Lacks(key):
		return "", instruction, exit.User(m.LackError(key, "--instruction "))
	case m.MayLackInstruction():
		j.Log("warning: the model was trained with a prompt template, which only its run directory has; " +
			"if that had an instruction, give it with --instruction TEXT")
	case !m.Instruction.IsZero():
		instruction, used = m.Instruction, append(used, "the instruction")
	}
	if used != nil {
		from := "the model's files"
		if m.Run != nil {
			from = fmt.Sprintf("the directory of %q", m.ConfigFile)
		}
		j.Log("note: using %s of training, from %s", strings.Join(used, " and "), from)
	}
	return system, instruction, nil
}

// withInstruction returns a message as training and --input give it to the model at the start of a chat.
func withInstruction(i rowdecode.Instruction, system, message string, hasMedia bool) string {
	messages := []chat.Message{{Role: chat.System, Content: system}, {Role: chat.User, Content: message}}
	i.AddToChat(messages, hasMedia)
	return messages[1].Content
}
