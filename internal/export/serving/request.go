package serving

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
)

func (m Model) writeRequest(p *page) {
	p.paragraph("## Request")
	s := m.Data.Serving
	request := gjson.Parse(s.Request)
	switch {
	case !gjson.Valid(s.Request):
		request = m.placeholderRequest()
		p.paragraph("The run has recorded no row of its data, so add any system prompt, tools and template variables of your rows that this request lacks.")
	case s.Agent.Function:
		p.paragraph("This is an episode's first request, as your agent sent it. In training, a reply was cut off after %d tokens.", m.CompletionLength)
	case m.Episodes && s.ToolFormat != "":
		p.paragraph("This request begins an episode of training. Your application must run the calls, and send their results as `tool` messages.")
	case m.Episodes:
		p.paragraph("This request begins an episode of training.")
	default:
		p.paragraph("This request is a row of the training data. Replace its input with yours, and keep the rest.")
	}
	switch {
	case m.Template == nil:
		p.paragraph("The model was trained without a chat template, so use text completions.")
	case request.Get("prompt").Exists():
		p.paragraph("The row holds the whole text of its prompt, so it is a text completion.")
		if m.ollamaObstacle() == "" {
			p.paragraph("For Ollama, which would add its template, send messages instead.")
		}
	case s.System != "":
		p.paragraph("The model was trained with this system prompt, so send it with every request.")
	}
	p.code("python", m.withVideoCode(clientCode(request, s.SpecialTokens, cmp.Or(m.CompletionLength, m.ReplyTokens)))...)
	if strings.Contains(request.Raw, chat.VideoURL) {
		p.paragraph("Replace `\"YOUR_VIDEO\"` with the path of a video file, which needs `pip install av`, or with a list of its frames' paths.\n" +
			"The function sends the frames that training would choose, with their times. Given the file itself, a server chooses others.\n" +
			"If your rows set `fps` or `sample_fps`, pass that as `fps`; for `nframes`, pass `fps=1000` and the even number of frames as `max_frames`. Cut a segment out first,\n" +
			"and add its first frame's number to `frames_indices`. Call the function for each video of a request; they share one set of times, so they need equal lengths and rates.")
	}
	if s.SpecialTokens {
		p.paragraph("The answers have tokens that servers take for special. vLLM keeps them all if `skip_special_tokens` is false.")
	}
	if strings.Contains(request.Raw, chat.PlaceholderImageURL) {
		p.paragraph("Replace `YOUR_IMAGE` with an image file in base64.")
		m.writeBoxNote(p)
	}
	if m.Data.EnableThinking == "mixed" {
		p.paragraph("The model was trained with and without reasoning. Choose with `enable_thinking` in `chat_template_kwargs`.")
	}
	if request.Get("chat_template_kwargs.tools").Exists() {
		p.paragraph("**Send the tools in `chat_template_kwargs` too.** Servers rebuild the schemas in `tools`, which gives another prompt than in training.")
	} else if s.ToolFormat != "" {
		p.paragraph("Give a tool only its `name`, `description` and `parameters`. Servers print them in that order, and vLLM also prints other fields, such as `strict`.")
	}
	if len(m.PromptFormats) > 0 {
		p.paragraph("gofsdp built the prompts from the data's columns as follows. Your application must build the same text.")
	}
	for _, format := range m.PromptFormats {
		p.code("jinja", strconv.Quote(format))
	}
	if m.InstructsOnce {
		p.paragraph("In a chat, only the first user message has the instruction.")
	}
	if m.lacksText(request.Raw+strings.Join(m.PromptFormats, ""), "request", "system", "tools", "variables", "prompt", "instruction") {
		p.paragraph("This section has %s. Restore that text.", redactionNote)
	}
}

// placeholderRequest is for an older run, or one whose rows are too large to record.
func (m Model) placeholderRequest() gjson.Result {
	type object = map[string]any
	const placeholder = "YOUR MESSAGE"
	if m.Template == nil {
		return gjson.Parse(`{"prompt": "` + placeholder + `"}`)
	}
	s := m.Data.Serving
	var messages []object
	if s.System != "" {
		messages = append(messages, object{"role": "system", "content": s.System})
	}
	user := object{"role": "user", "content": placeholder}
	if m.ImageTokens > 0 {
		user["content"] = []object{{"type": "image_url", "image_url": object{"url": chat.PlaceholderImageURL}}, {"type": "text", "text": placeholder}}
	}
	request := object{"messages": append(messages, user)}
	if m.hasVideos() {
		user["content"] = []object{{"type": "video_url", "video_url": object{"url": chat.VideoURL}}, {"type": "text", "text": placeholder}}
		request["media_io_kwargs"] = chat.VideoTimes
	}
	for field, value := range map[string]string{"tools": s.Tools, "chat_template_kwargs": s.Variables} {
		if json.Valid([]byte(value)) {
			request[field] = json.RawMessage(value)
		}
	}
	text, _ := json.Marshal(request) // cannot fail
	return gjson.ParseBytes(text)
}

// clientFields are those of a request that OpenAI's client takes as arguments.
var clientFields = []string{"stop", "max_tokens", "max_completion_tokens", "tool_choice", "parallel_tool_calls", "reasoning_effort"}

// clientCode returns the lines of a Python program that sends a request's body, and prints the reply.
// maxTokens applies to text completions, for which servers default to only a few tokens.
func clientCode(request gjson.Result, keepSpecialTokens bool, maxTokens int) []string {
	var extra []string
	if variables := request.Get("chat_template_kwargs"); variables.Exists() {
		extra = append(extra, `"chat_template_kwargs": `+pythonLiteral(variables))
	}
	if keepSpecialTokens {
		extra = append(extra, `"skip_special_tokens": False`)
	}
	var arguments []string // of an agent's request
	for name, value := range request.ForEach {
		if slices.Contains(clientFields, name.Str) {
			arguments = append(arguments, "    "+name.Str+"="+pythonLiteral(value)+",")
		} else if !slices.Contains([]string{"prompt", "messages", "tools", "chat_template_kwargs"}, name.Str) {
			extra = append(extra, pythonLiteral(name)+": "+pythonLiteral(value))
		}
	}
	extraBody := "extra_body={" + strings.Join(extra, ", ") + "}"
	lines := []string{"from openai import OpenAI", "", `client = OpenAI(base_url="` + serverURL + `", api_key="none")`}
	if prompt := request.Get("prompt"); prompt.Exists() {
		arguments := `model="tuned", max_tokens=` + strconv.Itoa(maxTokens) + `, prompt=` + pythonLiteral(prompt)
		if extra != nil {
			arguments += ", " + extraBody
		}
		return append(lines, "reply = client.completions.create("+arguments+")", "print(reply.choices[0].text)")
	}
	lines = append(lines, "reply = client.chat.completions.create(", `    model="tuned",`, "    messages=[")
	for _, message := range request.Get("messages").Array() {
		lines = append(lines, "        "+pythonMessage(message)+",")
	}
	lines = append(lines, "    ],")
	result := "reply.choices[0].message.content"
	if tools := request.Get("tools"); tools.Exists() {
		lines = append(lines, "    tools=[")
		for _, tool := range tools.Array() {
			lines = append(lines, "        "+pythonLiteral(tool)+",")
		}
		lines = append(lines, "    ],")
		result = "reply.choices[0].message.tool_calls or " + result
	}
	lines = append(lines, arguments...)
	if extra != nil {
		lines = append(lines, "    "+extraBody+",")
	}
	return append(lines, ")", "print("+result+")")
}

// pythonMessage is pythonLiteral with the role first.
func pythonMessage(message gjson.Result) string {
	text := `{"role": ` + pythonLiteral(message.Get("role"))
	for key, value := range message.ForEach {
		if key.Str != "role" {
			text += ", " + pythonLiteral(key) + ": " + pythonLiteral(value)
		}
	}
	return text + "}"
}

// PythonLiteral converts valid JSON to one line of Python.
func PythonLiteral(value string) string { return pythonLiteral(gjson.Parse(value)) }

// pythonLiteral converts valid JSON, and keeps the order of its keys. It quotes text as Go does, since Python
// reads those escapes in the same way.
func pythonLiteral(v gjson.Result) string {
	switch v.Type {
	case gjson.String:
		return strconv.Quote(v.Str)
	case gjson.Number:
		return v.Raw
	case gjson.True:
		return "True"
	case gjson.False:
		return "False"
	case gjson.Null:
		return "None"
	}
	var items []string
	if v.IsArray() {
		for _, item := range v.Array() {
			items = append(items, pythonLiteral(item))
		}
		return "[" + strings.Join(items, ", ") + "]"
	}
	for key, value := range v.ForEach {
		items = append(items, pythonLiteral(key)+": "+pythonLiteral(value))
	}
	return "{" + strings.Join(items, ", ") + "}"
}
