package score

// ToolCall is a call that is ready to run.
type ToolCall struct {
	Name      string `json:"name"`
	Arguments string `json:"arguments"` // a JSON object
}
