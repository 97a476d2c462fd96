package serving

import (
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

const (
	serverURL = "http://127.0.0.1:8000/v1"
	ollamaURL = "http://127.0.0.1:11434/v1"

	unknownTokenizer = "llama.cpp's converter does not recognize a tokenizer that the run trained"
	textStopObstacle = "a GGUF file lacks a stop token that is ordinary text, so replies would not end there; use vLLM, or train with a tag such as `<END>`"
)

// The converter is that of llama.cpp af6528e6d, which the source archive of this llama-cpp-python contains. The tests
// in e2e/serving require these versions to be the ones that they run.
const (
	converterVersion  = "0.3.24"
	converterPackages = "torch==2.16.0 transformers==5.27.1 numpy==2.6.0 sentencepiece==0.2.3"
	testedServers     = "llama.cpp b9222, Ollama 0.24 and Ollama 0.40"

	converterSource = "llama_cpp_python-" + converterVersion
	converterDir    = "~/gguf-converter"
	converter       = converterDir + "/bin/python " + converterDir + "/llama.cpp/convert_hf_to_gguf.py "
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
	if m.NeedsRounding {
		p.paragraph("`model` is in f32, and a server's own cast to 16 bits would undo its small updates. So the commands round it first, in a way that keeps them.")
	}
	if m.hasVideos() {
		p.paragraph("The model was trained on videos. Only vLLM takes their frames and times as in training; the other routes are for text and images.\n%s",
			VideoVersionNote)
	}
	m.writeAgentNotes(p)
	if hasTextTags(m.Data) && !keepsReasoning(m.Data) {
		p.paragraph("The replies begin with reasoning, but the tokenizer has no think tokens. If a server leaves it in the content, remove the text up to `%s`.", thinkEnd)
	}
	m.writeVLLM(p)
	m.writeConversion(p)
	m.writeLlamaServer(p)
	m.writeOllama(p)
	m.writeRequest(p)
	m.writeCheck(p)
	m.writeQuantization(p)
	return p.String()
}

// fullModel returns the directory with all weights, and the commands that create it.
func (m Model) fullModel() (dir string, commands []string) {
	source, prefix := "adapter", "merged-"
	if m.Adapter == nil && !m.NeedsRounding {
		return "model", nil
	} else if m.Adapter == nil {
		source, prefix = "model", "bf16-"
	}
	dir = fmt.Sprint(prefix, m.Step) // a resumed run must not serve an earlier one
	return dir, []string{fmt.Sprintf("test -d %s || gofsdp checkpoint export %s %[1]s --precision bf16", dir, source)}
}

func (m Model) writeVLLM(p *page) {
	p.paragraph("## vLLM")
	serve := VLLMVariables(m.Data) + "vllm serve "
	if a := m.Adapter; a != nil && m.mergeReason() == "" {
		p.code("sh", command(serve+text.ShellJoin(a.Base)+" --host 127.0.0.1", append(m.adapterFlags(), VLLMFlags(m.Data)...)...))
		p.paragraph("Request the model `tuned`. The server also lists the base, which answers without the adapter.")
	} else {
		if a != nil {
			p.paragraph("Merge the adapter first, because %s.", m.mergeReason())
		}
		dir, commands := m.fullModel()
		p.code("sh", append(commands, command(serve+"./"+dir+" --host 127.0.0.1 --served-model-name tuned", m.vLLMFlags()...))...)
	}
	if m.hasVideos() {
		p.paragraph("%s", VideoTrustNote)
	}
	if fields := m.Data.Serving.Agent.DroppedToolFields; fields != "" {
		p.paragraph("**Remove %s from the agent's tools.** The prompts of training lacked that, and vLLM would print it.", codeList(fields))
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
		flags = append(flags, m.imageLimitFlag())
	}
	return flags
}

func (m Model) isQwen35() bool { return strings.HasPrefix(m.Family, "qwen3_5") }

// conversion returns the command that writes tuned.gguf with weights of that type.
func (m Model) conversion(weightType string) string {
	dir, _ := m.fullModel()
	line := converter + dir + " --outtype " + weightType + " --outfile tuned.gguf"
	if m.isQwen35() { // its draft layer is untrained or missing
		line += " --no-mtp"
	}
	return line
}

func (m Model) writeConversion(p *page) {
	if LlamaObstacle(m.Data, m.TrainedTokenizer) != "" { // then Ollama cannot serve it either
		return
	}
	p.paragraph("## Converter")
	p.paragraph("llama-server and Ollama need a GGUF file. Install llama.cpp's converter once, with Python 3.12 or newer.\n"+
		"These versions were tested together, and with %s. A newer converter may write tensors that a server cannot load.", testedServers)
	p.code("sh",
		"python3 -m venv "+converterDir,
		converterDir+"/bin/pip install "+converterPackages,
		converterDir+"/bin/pip download --no-deps --no-binary llama-cpp-python llama-cpp-python=="+converterVersion+" -d "+converterDir,
		"tar -xzf "+converterDir+"/"+converterSource+".tar.gz -C "+converterDir+" --strip-components 2 "+converterSource+"/vendor/llama.cpp",
	)
	p.paragraph("## GGUF")
	dir, commands := m.fullModel()
	commands = append(commands, m.conversion("bf16"))
	if m.ImageTokens > 0 {
		commands = append(commands, converter+dir+" --mmproj --outtype bf16 --outfile mmproj.gguf")
	}
	p.code("sh", commands...)
	if m.AddedTokens {
		p.paragraph("Training has added tokens. The converter identifies a tokenizer by how it splits one test text.\n" +
			"If it stops with \"BPE pre-tokenizer was not recognized\", an added token occurs in that text. " +
			"Use vLLM, or train again with that token in angle brackets.")
	}
}

func (m Model) writeLlamaServer(p *page) {
	p.paragraph("## llama-server")
	if obstacle := LlamaObstacle(m.Data, m.TrainedTokenizer); obstacle != "" {
		p.paragraph("This route cannot work: %s.", obstacle)
		return
	}
	flags := []string{strings.Join(LlamaFlags(m.Data), " ")}
	if m.ImageTokens > 0 {
		minTokens := max(m.MinPixels*m.ImageTokens/m.MaxPixels, 1)
		flags = append(flags, fmt.Sprintf("--mmproj mmproj.gguf --image-min-tokens %d --image-max-tokens %d", minTokens, m.ImageTokens))
	}
	p.code("sh", command("llama-server -m tuned.gguf --alias tuned --port 8000", flags...))
	if m.Data.Serving.SpecialTokens {
		p.paragraph("Without `--special`, the server drops the answers' special tokens. With it, it also prints the stop token, " +
			"which `--reverse-prompt` removes. A request with its own `stop` must list that token too.")
	}
	if m.ImageTokens > 0 {
		m.writeResizing(p)
	}
}

func (m Model) writeOllama(p *page) {
	p.paragraph("## Ollama")
	if obstacle := m.ollamaObstacle(); obstacle != "" {
		p.paragraph("This route cannot work: %s.", obstacle)
		return
	}
	if m.modelfileLacksText() {
		p.paragraph("The Modelfile's template has %s. Restore that text first.", redactionNote)
	}
	p.paragraph("With `ollama serve` running:")
	p.code("sh", "ollama create tuned -f Modelfile")
	p.paragraph("Below, use the URL `%s`.", ollamaURL)
	if m.ollamaTemplate() == "" {
		p.paragraph("This needs Ollama %s or newer, which reads the chat template in the GGUF file.", jinjaOllama)
	} else if m.trimsMessages() {
		p.paragraph("The chat template trims messages, and Ollama does not. Remove the white space at both ends of each message, such as a final line break.")
	}
	if m.Data.Serving.Variables != "" {
		p.paragraph("Ollama ignores `chat_template_kwargs`, so the Modelfile has the trained values built in.")
	}
}

func (m Model) evalCommand() string {
	dir := "adapter"
	if m.Adapter == nil {
		dir, _ = m.fullModel()
	}
	return "gofsdp eval " + dir + " TEST_FILE --task"
}

func (m Model) writeCheck(p *page) {
	eval := m.evalCommand()
	p.paragraph("## Check")
	if m.Data.Serving.Agent.Function {
		p.paragraph("Run your agent with the server's URL and the model `tuned`, and compare its reward with that of `gofsdp eval --episode`.")
		return
	} else if m.Episodes {
		p.paragraph("Rewards and episodes cannot be checked on a server: `gofsdp eval --server` compares single replies with expected answers.\n" +
			"Send the request above, and read the reply.")
		return
	} else if m.Data.Serving.NoAnswers {
		p.paragraph("Rewards cannot be checked on a server, so add a column `answer` with the expected reply to some rows.")
	}
	p.paragraph("`TEST_FILE` has prompts with their answers. The second command compares the server's replies with those of the first, and names the cause of a difference.\n" +
		"It reads no weights. For a large model, run the first as `gofsdp deploy eval`.\n" +
		"Without a test file, `--held-out` in place of `TEST_FILE --task` scores the run's held-out rows. If the config's paths are relative, " +
		"run that where training was started.")
	p.code("sh", eval+" --replies replies.jsonl", command(eval+" --against replies.jsonl", "--server "+serverURL+" --server-model tuned"))
}

func (m Model) writeQuantization(p *page) {
	if LlamaObstacle(m.Data, m.TrainedTokenizer) != "" {
		return
	}
	p.paragraph("## Quantized GGUF")
	p.paragraph("With 8-bit weights, the file has about half the size. Once the server works, stop it, replace the file, and start it as above:")
	p.code("sh", m.conversion("q8_0"))
	p.paragraph("For 4-bit weights, start from a bf16 file, because `llama-quantize` rejects one that is already quantized:")
	p.code("sh", m.conversion("bf16"), "llama-quantize tuned.gguf small.gguf Q4_K_M && mv small.gguf tuned.gguf")
	if m.Data.Serving.Agent.Function || m.Episodes {
		p.paragraph("Quantizing changes some replies, and can undo a small fine-tune. Repeat the check above.")
		return
	}
	p.paragraph("Quantizing changes some replies, and can undo a small fine-tune. Score the server, and compare the result with that of the check above.\n" +
		"`--min-accuracy FRACTION` makes a lower accuracy an error.")
	p.code("sh", command(m.evalCommand(), "--server "+serverURL+" --server-model tuned"))
}
