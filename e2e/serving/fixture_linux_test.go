package serving

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testcluster"
)

const (
	llamaURL  = "http://127.0.0.1:8000/v1"
	ollamaURL = "http://127.0.0.1:11434/v1"

	qwen3Config = `{"architectures": ["Qwen3ForCausalLM"], "model_type": "qwen3", "vocab_size": 49156, "eos_token_id": 2,
		"hidden_size": 32, "intermediate_size": 64, "num_hidden_layers": 2, "num_attention_heads": 2, "num_key_value_heads": 1,
		"head_dim": 32, "max_position_embeddings": 1024, "rms_norm_eps": 1e-6, "rope_theta": 10000, "tie_word_embeddings": true}`
	qwen35Config = `{"architectures": ["Qwen3_5ForCausalLM"], "model_type": "qwen3_5_text", "vocab_size": 49156, "eos_token_id": 2,
		"hidden_size": 32, "intermediate_size": 64, "num_hidden_layers": 2, "num_attention_heads": 2, "num_key_value_heads": 1,
		"head_dim": 32, "max_position_embeddings": 1024, "rms_norm_eps": 1e-6, "tie_word_embeddings": true, "attn_output_gate": true,
		"layer_types": ["linear_attention", "full_attention"], "full_attention_interval": 2, "linear_conv_kernel_dim": 4,
		"linear_num_key_heads": 1, "linear_num_value_heads": 2, "linear_key_head_dim": 32, "linear_value_head_dim": 32,
		"rope_parameters": {"rope_type": "default", "rope_theta": 10000, "partial_rotary_factor": 0.25, "mrope_interleaved": true, "mrope_section": [2, 1, 1]}}`
	runConfig = `model: ./base
data: {path: [train.jsonl], validation: [test.jsonl], allow: [leaked_rows], sequence_length: 512, share_prefixes: true}
train: {weights: fresh, steps: %d, batch: 1, lr: 1e-2, warmup: 5, baseline: none, export: bf16}
scaling: {threads: 1}
run: {name: tiny, checkpoint: {every: "off"}}
`
)

// base is a tiny model's config.json, and the name of a real chat template.
type base struct{ config, template string }

var qwen3, qwen35 = base{qwen3Config, "qwen3"}, base{qwen35Config, "qwen3_5_think"}

// fixture is a trained run in a network namespace that has no route.
type fixture struct {
	*testing.T
	network *testcluster.Network
	dir     string // in which commands run
	rows    int    // of TEST_FILE
}

// train trains a tiny Qwen from random weights, saves its replies to the test rows, and converts it as serving.md says.
// It has SmolLM2's tokenizer, which the converter recognizes, with Qwen's tags.
func train(t *testing.T, model base, steps int, trainRows, testRows []string) fixture {
	if os.Getenv("GOFSDP_SERVING_PATH") == "" {
		t.Skip("needs the servers: run make e2e-serving")
	}
	f := fixture{T: t, network: testcluster.New(t), dir: t.TempDir(), rows: len(testRows)}
	f.run(`mkdir base; cp "$GOFSDP_MODELS"/smollm2/tokenizer.json base; cp "$GOFSDP_CHAT_TEMPLATES/` + model.template + `.jinja" base/chat_template.jinja`)
	var added string
	for i, tag := range []string{"<think>", "</think>", "<tool_call>", "</tool_call>"} {
		added += fmt.Sprintf(`{"id": %d, "content": %q, "single_word": false, "lstrip": false, "rstrip": false, "normalized": false, "special": false},`, 49152+i, tag)
	}
	f.write("base/tokenizer.json", strings.Replace(f.read("base/tokenizer.json"), `"added_tokens": [`, `"added_tokens": [`+added, 1))
	f.write("base/tokenizer_config.json", `{"tokenizer_class": "PreTrainedTokenizerFast", "eos_token": "<|im_end|>", "add_bos_token": false}`)
	f.write("base/config.json", model.config)
	f.write("run.yaml", fmt.Sprintf(runConfig, steps))
	f.write("train.jsonl", strings.Join(trainRows, "\n"))
	f.write("test.jsonl", strings.Join(testRows, "\n"))
	f.run(`gofsdp train run.yaml; mv runs/tiny moved`)
	f.dir = filepath.Join(f.dir, "moved")
	local, _ := f.checkCommands()
	f.run(local + " --threads 1 --min-accuracy 0.75")
	f.linkConverter()
	f.run(f.block("GGUF"))
	return f
}

// linkConverter stands in for the commands that install the converter, which need a network. It requires that
// they name the installed versions.
func (f fixture) linkConverter() {
	for _, pin := range regexp.MustCompile(`(\S+)==(\S+)`).FindAllStringSubmatch(f.block("Converter"), -1) {
		name, want := pin[1], pin[2]
		installed, isSource := strings.CutPrefix(filepath.Base(filepath.Dir(os.Getenv("GOFSDP_LLAMA_CPP"))), name+"-")
		if !isSource {
			installed = f.run(`python -c 'import importlib.metadata as m; print(m.version("` + name + `"), end="")'`)
		}
		if installed != want {
			f.Errorf("serving.md names %s, but the tests run %s", pin[0], installed)
		}
	}
	f.run(`mkdir -p ~/gguf-converter/bin; cd ~/gguf-converter; ln -s "$GOFSDP_LLAMA_CPP" llama.cpp
		echo 'exec python "$@"' >bin/python; chmod +x bin/python`)
}

func (f fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f fixture) write(name, content string) {
	f.must(os.WriteFile(filepath.Join(f.dir, name), []byte(content), 0o666))
}

func (f fixture) read(name string) string {
	content, err := os.ReadFile(filepath.Join(f.dir, name))
	f.must(err)
	return string(content)
}

// block returns the first code block under a heading of serving.md.
func (f fixture) block(heading string) string {
	_, section, _ := strings.Cut(f.read("serving.md"), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	parts := strings.Split(section, "\n```")
	if len(parts) < 3 {
		f.Fatalf("serving.md has no command for %s:\n%s", heading, section)
	}
	_, code, _ := strings.Cut(parts[1], "\n")
	return code
}

func (f fixture) checkCommands() (local, served string) {
	const trainedRows = "../test.jsonl --set data.allow=leaked_rows" // a tiny model answers no others
	local, served, _ = strings.Cut(strings.ReplaceAll(f.block("Check"), "TEST_FILE", trainedRows), "\n")
	return local, served
}

func (f fixture) command(script string) *exec.Cmd {
	cmd := f.network.Command("bash", "-ec", script)
	cmd.Dir = f.dir
	cmd.Env = append(os.Environ(), "PATH="+os.Getenv("GOFSDP_SERVING_PATH")+":"+os.Getenv("PATH"), "HOME="+f.dir, "XDG_CACHE_HOME=", "no_proxy=*",
		"OLLAMA_NO_CLOUD=1", "OLLAMA_HOST=", "OLLAMA_MODELS=", "HF_HUB_OFFLINE=1", "LLAMA_ARG_THREADS=1", "OMP_NUM_THREADS=1")
	return cmd
}

// run returns the standard output of a script that must succeed.
func (f fixture) run(script string) string {
	f.Helper()
	var stderr strings.Builder
	cmd := f.command(script)
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		f.Fatalf("%s: %v\n%s\n%s", script, err, stdout, &stderr)
	}
	return string(stdout)
}

// serve starts a server and waits until it is ready.
func (f fixture) serve(command, url string) (stop func()) {
	cmd := f.command("exec >server.log 2>&1 " + command)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	f.must(cmd.Start())
	stop = func() {
		if cmd.ProcessState == nil {
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
			_ = cmd.Wait() // it was killed
		}
	}
	f.Cleanup(stop)
	f.run(`for _ in {1..600}; do wget -qO- ` + url + `/models && exit; sleep 0.2; done; cat server.log; false`)
	return stop
}

// request runs the example request, and returns what it prints.
func (f fixture) request(url string) string {
	f.write("request.py", strings.ReplaceAll(f.block("Request"), llamaURL, url))
	return strings.TrimSpace(f.run(`"$GOFSDP_OPENAI_PYTHON" request.py`))
}

func (f fixture) check(url, flags string) *record.ServerCheck {
	_, served := f.checkCommands()
	var result record.Task
	script := strings.ReplaceAll(served, llamaURL, url) + " --json " + flags + " || test $? = 1" // 1 means warnings
	f.must(json.Unmarshal([]byte(f.run(script)), &result))
	f.Logf("%+v, %+v", *result.Server, *result.Server.Against)
	return result.Server
}

func (f fixture) wantSameAsEval(url string) {
	f.Helper()
	if s := f.check(url, ""); s.SamePromptTokens != f.rows || s.Against.SameAnswers != f.rows || len(s.Warnings)+len(s.Notes) > 0 {
		f.Errorf("want equal prompts and answers in all %d rows, and no findings", f.rows)
	}
}

func (f fixture) wantWarning(url, cause string, flags ...string) {
	f.Helper()
	warnings := f.check(url, strings.Join(flags, " ")).Warnings
	if !slices.ContainsFunc(warnings, func(w record.ServerFinding) bool { return w.Cause == cause }) {
		f.Errorf("want a warning with the cause %q", cause)
	}
}
