package serving

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

const (
	serverURL = "http://127.0.0.1:8000/v1"
	ollamaURL = "http://127.0.0.1:11434/v1"
	converter = "python llama.cpp/convert_hf_to_gguf.py "

	unknownTokenizer = "llama.cpp's converter does not recognize a tokenizer that the run trained"
)

// page is a Markdown document.
type page struct{ strings.Builder }

func (p *page) paragraph(format string, args ...any) { fmt.Fprintf(p, "\n"+format+"\n", args...) }

// code writes a block whose fence none of the lines can close.
func (p *page) code(language string, lines ...string) {
	content, fence := strings.Join(lines, "\n"), "```"
	for strings.Contains(content, fence) {
		fence += "`"
	}
	p.paragraph("%s%s\n%s\n%[1]s", fence, language, content)
}

// command puts each group of flags on a line of its own.
func command(start string, flags ...string) string {
	return strings.Join(append([]string{start}, flags...), " \\\n  ")
}

func (m Model) guide() string {
	p := &page{}
	p.WriteString("# Serving this run\n")
	p.paragraph("Run the commands in this directory. Choose one server, then send a request and check the deployment.")
	if IsGreedy(m.Data.Serving) {
		p.paragraph("The answers are %s, so the commands decode greedily and without a repetition penalty, as `gofsdp eval --task` does.", m.Data.Serving.Answers)
	} else {
		p.paragraph("The servers sample, which suits free text. `gofsdp eval --task` decodes greedily; for its replies, send `temperature=0`.")
	}
	m.writeVLLM(p)
	m.writeConversion(p)
	m.writeLlamaServer(p)
	m.writeOllama(p)
	m.writeRequest(p)
	m.writeCheck(p)
	return p.String()
}

// fullModel returns the directory with all weights, and the commands that create it.
func (m Model) fullModel() (dir string, commands []string) {
	if m.Adapter == nil {
		return "model", nil
	}
	dir = fmt.Sprint("merged-", m.Step) // a resumed run must not serve an earlier merge
	return dir, []string{fmt.Sprintf("test -d %s || gofsdp checkpoint export adapter %[1]s --precision bf16", dir)}
}

// vllmObstacle returns why vLLM cannot apply the adapter, or "".
func (a *Adapter) vllmObstacle() string {
	switch {
	case a.TokenRows:
		return "vLLM rejects adapters with trained token rows"
	case a.Experts:
		return "vLLM loads adapters of routed experts only for some models"
	case a.PerModuleSettings:
		return "vLLM ignores a rank or alpha that differs between modules"
	case MaxLoRARank(a.Rank) == 0:
		return "its rank is above vLLM's limit"
	case a.Base == "":
		return "its base is not on the Hub. If the command does not find the base, add `--base DIRECTORY`"
	}
	return ""
}

func (m Model) writeVLLM(p *page) {
	p.paragraph("## vLLM")
	if a := m.Adapter; a != nil && a.vllmObstacle() == "" {
		p.code("sh", command("vllm serve "+text.ShellJoin(a.Base)+" --host 127.0.0.1", append(m.adapterFlags(), VLLMFlags(m.Data)...)...))
		p.paragraph("Request the model `tuned`. The server also lists the base, which answers without the adapter.")
	} else {
		if a != nil {
			p.paragraph("Merge the adapter first, because %s.", a.vllmObstacle())
		}
		dir, commands := m.fullModel()
		p.code("sh", append(commands, command("vllm serve ./"+dir+" --host 127.0.0.1 --served-model-name tuned", VLLMFlags(m.Data)...))...)
	}
	if m.Data.Serving.ToolFormat == otherCalls {
		p.paragraph("Requests with tools cannot work until you add `--enable-auto-tool-choice` and a `--tool-call-parser`. gofsdp knows none for this chat template.")
	}
	p.paragraph("If the model does not fit on one GPU, add `--tensor-parallel-size` or a lower `--max-model-len`.")
}

// adapterFlags replace the settings that vLLM would take from the base.
func (m Model) adapterFlags() (flags []string) {
	a := m.Adapter
	if a.Revision != "" {
		flags = append(flags, text.ShellJoin("--revision", a.Revision))
	}
	flags = append(flags, fmt.Sprint("--enable-lora --lora-modules tuned=./adapter --max-lora-rank ", MaxLoRARank(a.Rank)))
	if a.HasTemplateFile {
		flags = append(flags, "--chat-template adapter/chat_template.jinja")
	}
	if a.HasGenerationConfig { // for its stop tokens
		flags = append(flags, "--generation-config ./adapter")
	}
	if m.ImageTokens > 0 {
		flags = append(flags, fmt.Sprintf(`--mm-processor-kwargs '{"size": {"shortest_edge": %d, "longest_edge": %d}}'`, m.MinPixels, m.MaxPixels))
	}
	return flags
}

func (m Model) isQwen35() bool { return strings.HasPrefix(m.Family, "qwen3_5") }

func (m Model) writeConversion(p *page) {
	if m.TrainedTokenizer {
		return
	}
	p.paragraph("## GGUF")
	p.paragraph("llama-server and Ollama need a GGUF file. Clone or link [llama.cpp](https://github.com/ggml-org/llama.cpp) here, and install its `requirements.txt`.\n" +
		"Use the version of your server, because a newer converter may write tensors that it cannot load.")
	dir, commands := m.fullModel()
	conversion := converter + dir + " --outtype bf16 --outfile tuned.gguf"
	if m.isQwen35() { // its draft layer is untrained or missing
		conversion += " --no-mtp"
	}
	commands = append(commands, conversion)
	if m.ImageTokens > 0 {
		commands = append(commands, converter+dir+" --mmproj --outfile mmproj.gguf")
	}
	p.code("sh", commands...)
}

func (m Model) writeLlamaServer(p *page) {
	p.paragraph("## llama-server")
	if m.TrainedTokenizer {
		p.paragraph("This route cannot work: %s.", unknownTokenizer)
		return
	}
	flags := []string{strings.Join(LlamaFlags(m.Data), " ")}
	if m.ImageTokens > 0 {
		minTokens := max(m.MinPixels*m.ImageTokens/m.MaxPixels, 1)
		flags = append(flags, fmt.Sprintf("--mmproj mmproj.gguf --image-min-tokens %d --image-max-tokens %d", minTokens, m.ImageTokens))
	}
	p.code("sh", command("llama-server -m tuned.gguf --alias tuned --port 8000", flags...))
}

func (m Model) writeOllama(p *page) {
	p.paragraph("## Ollama")
	if obstacle := m.ollamaObstacle(); obstacle != "" {
		p.paragraph("This route cannot work: %s.", obstacle)
		return
	}
	p.paragraph("With `ollama serve` running:")
	p.code("sh", "ollama create tuned -f Modelfile")
	p.paragraph("Below, use the URL `%s`.", ollamaURL)
	if m.ollamaTemplate() == "" {
		p.paragraph("This needs Ollama %s or newer, which reads the chat template in the GGUF file.", jinjaOllama)
	}
}

// writeRequest quotes text as Go does, since Python reads those escapes in the same way.
func (m Model) writeRequest(p *page) {
	p.paragraph("## Request")
	s := m.Data.Serving
	if s.System != "" && m.Template != nil {
		p.paragraph("The model was trained with this system prompt, so send it with every request.")
	}
	if len(m.PromptFormats) > 0 {
		p.paragraph("The prompts were built from the Jinja template below. Replace its fields with your values, and keep the other text.")
	}
	message := strconv.Quote(cmp.Or(cmp.Or(m.PromptFormats...), "YOUR MESSAGE"))
	lines := []string{"from openai import OpenAI", "", `client = OpenAI(base_url="` + serverURL + `", api_key="none")`}
	if m.Template == nil {
		p.paragraph("The model was trained without a chat template, so use text completions.")
		lines = append(lines, `reply = client.completions.create(model="tuned", max_tokens=256, prompt=`+message+")", "print(reply.choices[0].text)")
	} else {
		lines = append(lines, m.chatRequest(message)...)
	}
	p.code("python", lines...)
	for _, format := range m.PromptFormats[min(1, len(m.PromptFormats)):] {
		p.paragraph("Another source of the data had this template:")
		p.code("python", strconv.Quote(format))
	}
	if s.ToolFormat != "" {
		p.paragraph("Pass the schemas of training as `tools`. Servers keep only their `name`, `description` and `parameters`, in that order.")
	}
	if strings.Contains(s.System+message, redact.Mark) {
		p.paragraph("The run's records have `%s` in place of text that looked like a credential. Restore it here and in the Modelfile.", redact.Mark)
	}
}

func (m Model) chatRequest(message string) []string {
	s := m.Data.Serving
	lines := []string{"reply = client.chat.completions.create(", `    model="tuned",`, "    messages=["}
	if s.System != "" {
		lines = append(lines, `        {"role": "system", "content": `+strconv.Quote(s.System)+"},")
	}
	if m.ImageTokens > 0 {
		message = `[{"type": "image_url", "image_url": {"url": "data:image/png;base64,YOUR_IMAGE"}}, {"type": "text", "text": ` + message + "}]"
	}
	lines = append(lines, `        {"role": "user", "content": `+message+"},", "    ],")
	if json.Valid([]byte(s.Tools)) {
		lines = append(lines, "    tools="+pythonLiteral(s.Tools)+",")
	}
	if m.Data.EnableThinking == "mixed" {
		lines = append(lines, `    extra_body={"chat_template_kwargs": {"enable_thinking": True}},  # it was trained in both modes`)
	}
	if s.ToolFormat != "" {
		return append(lines, ")", "print(reply.choices[0].message.tool_calls or reply.choices[0].message.content)")
	}
	return append(lines, ")", "print(reply.choices[0].message.content)")
}

var (
	jsonStringOrWord = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|true|false|null`)
	pythonWords      = map[string]string{"true": "True", "false": "False", "null": "None"}
)

// pythonLiteral converts valid JSON, and keeps the order of its keys.
func pythonLiteral(document string) string {
	return jsonStringOrWord.ReplaceAllStringFunc(document, func(token string) string { return cmp.Or(pythonWords[token], token) })
}

func (m Model) writeCheck(p *page) {
	eval := "gofsdp eval model TEST_FILE --task"
	if m.Adapter != nil {
		eval = "gofsdp eval adapter TEST_FILE --task"
	}
	p.paragraph("## Check")
	p.paragraph("`TEST_FILE` has prompts with their answers. The second command compares the server's replies with those of the first, and names the cause of a difference.\n" +
		"It reads no weights. For a large model, run the first as `gofsdp deploy eval`.")
	p.code("sh", eval+" --replies replies.jsonl", command(eval+" --against replies.jsonl", "--server "+serverURL+" --server-model tuned"))
}
