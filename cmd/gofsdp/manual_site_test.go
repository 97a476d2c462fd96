package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle/bundletest"
	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/model"
)

// manualSite has the stand-ins for the Hub, S3 and Kubernetes that the manual's commands reach.
type manualSite struct {
	env             []string
	models, buckets string // directories
	binary          string
	created         sync.Map // the last *rayv1.RayJob, by namespace

	notes *strings.Builder // of the current page; nil unless one page is read at a time
}

func newManualSite(t *testing.T) *manualSite {
	s, home := &manualSite{models: t.TempDir(), buckets: t.TempDir()}, manualReader{t: t, dir: t.TempDir()}
	serve := func(h http.Handler) string {
		server := httptest.NewServer(h)
		t.Cleanup(server.Close)
		return server.URL
	}
	hub := new(hubtest.Hub)
	for name, shape := range manualModels() {
		writeHubModel(manualReader{t: t, dir: filepath.Join(s.models, name)}, shape)
		_, err := hub.Add(name, filepath.Join(s.models, name), "")
		mustSucceed(t, err)
	}
	const compressedBinary = 50 << 20
	padding, _ := io.ReadAll(io.LimitReader(rand.NewChaCha8([32]byte{}), compressedBinary))
	home.write("gofsdp", string(bundletest.Program{}.Bytes())+string(padding))
	home.write("kubeconfig", `{"current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c"}}], "clusters": [{"name": "c", "cluster": {"server": "`+serve(s)+`"}}]}`)
	home.write("math_verify.py", "def parse(text, **kwargs): return [text]\ndef verify(a, b, **kwargs): return a == b\n")
	s.binary = home.dir + "/gofsdp"
	s.env = append(os.Environ(), "HF_ENDPOINT="+serve(hub), "HF_HUB_OFFLINE=0", "HF_HOME="+home.dir, "HF_HUB_CACHE="+home.dir+"/hub",
		"XDG_CACHE_HOME="+home.dir+"/cache", "KUBECONFIG="+home.dir+"/kubeconfig", "PYTHONPATH="+home.dir, "PYTHONDONTWRITEBYTECODE=1")
	for name, value := range s3test.Environment(serve(s3test.Dir(s.buckets))) {
		s.env = append(s.env, name+"="+value)
	}
	return s
}

// ServeHTTP is an API server that accepts a RayJob, and then does not find it.
func (s *manualSite) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	job := new(rayv1.RayJob)
	if strings.Contains(r.URL.Path, "/rayjobs/") {
		w.WriteHeader(http.StatusNotFound)
	} else if strings.HasSuffix(r.URL.Path, "/rayjobs") && !r.URL.Query().Has("dryRun") && json.NewDecoder(r.Body).Decode(job) == nil {
		s.created.Store(path.Base(path.Dir(r.URL.Path)), job)
	}
	fmt.Fprint(w, `{"status": {"allowed": true}}`)
}

const qwen35Models = "Qwen/Qwen3.5-0.8B Qwen/Qwen3.5-2B Qwen/Qwen3.5-4B Qwen/Qwen3.5-9B Qwen/Qwen3.5-27B Qwen/Qwen3.5-35B-A3B"

func manualModels() map[string]model.Config {
	all := map[string]model.Config{}
	for name := range strings.FieldsSeq("Qwen/Qwen2.5-1.5B Qwen/Qwen2.5-1.5B-Instruct Qwen/Qwen3-8B HuggingFaceTB/SmolLM2-135M-Instruct " + qwen35Models + " " + qwen25VLModels) {
		all[name], _ = model.Builtin(strings.TrimSuffix(strings.ToLower(path.Base(name)), "-instruct"))
	}
	c, _ := model.Builtin("smollm2-135m")
	c.Hidden = 960
	c.Layers = 32
	c.Heads = 15
	c.KVHeads = 5
	c.MLP = 2560
	all["HuggingFaceTB/SmolLM2-360M-Instruct"] = c
	c.Hidden = 2048
	c.Layers = 24
	c.Heads = 32
	c.KVHeads = 32
	c.MLP = 8192
	all["HuggingFaceTB/SmolLM2-1.7B-Instruct"] = c
	return all
}

// writeHubModel writes a model whose weights are never read; their size follows from the shape.
func writeHubModel(in manualReader, shape model.Config) {
	mustSucceed(in.t, errors.Join(hubmodel.Write(in.dir, 2), hubmodel.AddImageSupport(in.dir)))
	weights, _ := filepath.Glob(in.dir + "/model*")
	for _, name := range weights {
		mustSucceed(in.t, os.Remove(name))
	}
	in.write("model.safetensors", "never read")
	config := strings.Replace(string(shape.JSON()), "{", `{"dtype": "bfloat16",`, 1) // as published
	in.write("config.json", config)
	if shape.Recurrent() {
		const layout = `{"model_type": %q, "tie_word_embeddings": %t, "text_config": %s, "vision_config": {"out_hidden_size": %d}}`
		in.write("config.json", fmt.Sprintf(layout, strings.TrimSuffix(shape.Family, "_text"), shape.Tied, config, shape.Hidden))
		in.write("preprocessor_config.json", `{"size": {"shortest_edge": 1048576, "longest_edge": 16777216},
			"patch_size": 16, "merge_size": 2, "temporal_patch_size": 2, "image_mean": [0.5, 0.5, 0.5], "image_std": [0.5, 0.5, 0.5]}`)
		in.write("chat_template.jinja", hubmodel.ToolTemplate())
	} else if shape.Packaging().Flat {
		const layout = `{"model_type": "qwen2_5_vl", "text_config": %s, "vision_config": {"hidden_size": 1280, "intermediate_size": 3456, "out_hidden_size": %d}}`
		in.write("config.json", fmt.Sprintf(layout, config, shape.Hidden))
		in.write("preprocessor_config.json", `{"min_pixels": 802816, "max_pixels": 12845056}`) // every image gets 1,024 tokens
	}
}

const qwen25VLModels = "Qwen/Qwen2.5-VL-7B-Instruct Qwen/Qwen2.5-VL-32B-Instruct"

const (
	manualRowCount = 48
	generatedRow   = `{"where": "prompts.jsonl:N", "prompt": "Find order N.", "reply": "Order N", "tokens": 3, "finish_reason": "stop", "row": {"prompt": "Find order N."}}`
)

// manualRows returns rows with a number in place of N.
func manualRows(row string) (rows string) {
	for i := range manualRowCount {
		rows += strings.ReplaceAll(row, "N", strconv.Itoa(i)) + "\n"
	}
	return rows
}

// newReader writes the files that the manual takes to be the user's own.
func (s *manualSite) newReader(t *testing.T) manualReader {
	r := manualReader{s, t, t.TempDir()}
	const chat = `{"messages": [{"role": "user", "content": "What follows N?"}, {"role": "assistant", "content": "1N"}]`
	for names, row := range map[string]string{
		"chats test orders-test tools-train sql-warm": chat + "}",
		"tools-test": strings.ReplaceAll(chat, "follows", "precedes") + "}",
		"receipts/train receipts/test digits/train held-out": chat + `, "images": ["N.png"]}`,
		"clips/train clips/test":                             chat + `, "videos": [["N.png", "0.png"]]}`,
		"words":                                              `{"prompt": [{"role": "user", "content": "Write a sentence with wordN."}], "word": "wordN"}`,
		"prompts":                                            `{"prompt": "Write a sentence with wordN.", "word": "wordN"}`,
		"questions math":                                     `{"question": "What is N plus 100?", "answer": "1N"}`,
		"sql-train tasks":                                    `{"prompt": "What is N?", "query": "SELECT N"}`,
		"sql-test":                                           `{"prompt": "Is N odd?", "query": "SELECT N % 2"}`,
		"pairs":                                              `{"prompt": "Say N.", "chosen": "It is N.", "rejected": "I refuse."}`,
		"exam":                                               `{"question": "Which is N?", "options": {"A": "N", "B": "none"}, "answer_idx": "A"}`,
		"train":                                              `{"text": "My card N is lost.", "intent": "card_N"}`,
		"charts":                                             `{"imgname": "N.png", "total": "N"}`,
	} {
		for name := range strings.FieldsSeq(names) {
			r.write(name+".jsonl", manualRows(row))
			for i := 0; i < manualRowCount && strings.Contains(row, ".png"); i++ {
				r.write(fmt.Sprintf("%s/%d.png", path.Dir(name), i), string(hubmodel.PNG(4, 4, uint64(i))))
			}
		}
	}
	r.write("rewards.py", "def brevity(completions, **kwargs): return [1 / (1 + len(str(c))) for c in completions]\n")
	r.write("score.py", "def compute_score(data_source, solution_str, ground_truth, extra_info): return 1\n")
	r.write("sft.yaml", "{model_name_or_path: Qwen/Qwen2.5-1.5B-Instruct, dataset: support, template: qwen}")
	r.write("data/dataset_info.json", `{"support": {"file_name": "../math.jsonl", "columns": {"prompt": "question", "response": "answer"}}}`)
	r.write("game.py", "def play(row, model): return len(model.chat(model.messages))\n")
	r.write("shop.py", "class Shop:\n    def reset(self): pass\n    def get_reward(self): return 1\n    def buy(self): 'Buys.'\n")
	for _, dir := range []string{"examples", "deploy/examples"} {
		mustSucceed(t, os.CopyFS(filepath.Join(r.dir, dir), os.DirFS("../../"+dir)))
	}
	return r
}

func (r manualReader) write(name, content string) {
	name = filepath.Join(r.dir, name)
	mustSucceed(r.t, errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte(content), 0o666)))
}

// writeResults writes the exports of a config's run. An adapter has random weights at their real size.
func (r manualReader) writeResults(file string, args []string) {
	var cfg config.Config
	b := config.Bind(&cfg)
	b.LoadFile(filepath.Join(r.dir, file))
	for _, flag := range flagsNamed(args, "--set") {
		b.Set(strings.TrimPrefix(flag, "--set="))
	}
	run := manualReader{t: r.t, dir: filepath.Join(r.dir, "runs", cmp.Or(cfg.Run.Name, runName(file)+"-0001"))}
	if _, err := os.Stat(run.dir); err == nil {
		return
	}
	run.write("config.yaml", string(b.Marshal()))
	run.write("run.json", "{}")
	mustSucceed(r.t, errors.Join(b.Check(), os.RemoveAll(r.dir+"/runs/NAME"), os.Symlink(filepath.Base(run.dir), r.dir+"/runs/NAME")))
	if resultPath.MatchString(cfg.Model) { // an adapter that is trained further keeps its shape
		mustSucceed(r.t, os.CopyFS(run.dir+"/adapter", os.DirFS(filepath.Join(r.dir, cfg.Model))))
		return
	}
	base, shape := filepath.Join(r.models, cfg.Model), manualModels()[cfg.Model]
	if cfg.Train.ExportsModel() {
		mustSucceed(r.t, os.CopyFS(run.dir+"/model", os.DirFS(base)))
	}
	spec := cfg.Train.PlanOptions(shape, 1).Adapter
	if spec == nil {
		return
	}
	x := peft.Export{
		Spec:    spec,
		Base:    peft.Base{Name: cfg.Model},
		Tensors: peft.Initialize(spec, 1),
		Model:   hf.Export{Config: shape, From: base},
	}
	random := rand.New(rand.NewPCG(1, 1))
	for _, values := range x.Tensors {
		for i := range values {
			values[i] = math.Float32frombits(random.Uint32() &^ (1 << 30))
		}
	}
	mustSucceed(r.t, os.Mkdir(run.dir+"/adapter", 0o777))
	mustSucceed(r.t, x.Stream(func(name string) (io.WriteCloser, error) { return os.Create(filepath.Join(run.dir, "adapter", name)) }))
	if template, err := os.ReadFile(filepath.Join(r.dir, cfg.Data.ChatTemplate)); err == nil {
		run.write("adapter/chat_template.jinja", string(template))
	}
}
