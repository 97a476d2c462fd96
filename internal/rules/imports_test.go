package rules

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/gofsdp/gofsdp"

// part is a top-level package with all that is below it, unless that has an entry of its own.
type part struct {
	may []string // parts that it imports; what those may import, it may too
	why string   // the reason that is given where it imports another
}

// parts is the map of docs/dev/architecture.md, "Packages". Imports point down. Tests may import any part.
var parts = map[string]part{
	"device":      {[]string{"internal/base/rowtree"}, "the compute seam is what everything else stands on"},
	"safetensors": {nil, "it is a file format, and knows no models"},
	"record":      {nil, "it knows neither tensors nor clusters, so that anything can be recorded"},
	"deploy":      {[]string{"internal/run/provenance", "internal/planner/hardware"}, "Kubernetes stays here, and here stays out of the rest: cmd hands it what the plan needs"},

	"model":      {[]string{"device", "internal/lora", "internal/visionfamily"}, "a model is data and operations: it knows no ranks and no hardware"},
	"cpu":        {[]string{"device"}, "kernels know operations, and neither models nor ranks"},
	"cuda":       {[]string{"device", "internal/kernel/int8gemm", "internal/kernel/kernelchoice"}, "kernels know operations, and neither models nor ranks"},
	"collective": {[]string{"device"}, "it moves bytes between ranks, and has no kernels"},
	"nccl":       {[]string{"collective", "cuda"}, "it is one implementation of collective"},
	"cuda/nvml":  {[]string{"record"}, "it tells facts of GPUs, and nothing that computes depends on them"},
	"cuda/sim":   {[]string{"cuda", "nccl", "collective", "cpu"}, "it stands in for what is below cuda and nccl"},

	"fsdp":       {[]string{"internal/base/draft", "model", "internal/vision", "collective", "device", "internal/kernel/int8gemm", "internal/kernel/rowshape", "internal/numformat/nf4", "internal/numformat/floats"}, "the plan is pure and reaches devices through the seams: it knows no CUDA"},
	"checkpoint": {[]string{"fsdp", "model", "collective", "safetensors", "record", "internal/numformat/floats", "internal/layout", "internal/dataformat/pixels"}, "it stores layouts and names, and knows no training"},
	"data":       {[]string{"record", "internal/visionfamily", "data/internal/rowdecode", "internal/dataformat/sample", "internal/dataformat/generalprompts", "internal/dataformat/literal", "internal/dataformat/promptfile", "internal/dataformat/requests", "internal/dataformat/imageref", "internal/dataformat/videofile", "internal/dataformat/boxes", "internal/dataformat/dataset", "internal/dataformat/pixels", "internal/base/rowtree"}, "packs are a function of data and seed: they know no model and no rank"},
	"train":      {[]string{"train/internal/servercheck", "internal/training/roles", "internal/training/runsize", "internal/training/speculation", "internal/training/imagefeed", "internal/training/learningrate", "internal/training/reward", "internal/training/toolchat", "internal/modelfile/rowrecord", "internal/modelfile/held", "internal/training/samplelimit", "internal/modelfile/adapter", "internal/training/optstep", "train/internal/grpo", "train/internal/forgetting", "internal/training/generalshape", "train/internal/tokenrow", "train/internal/spool", "train/internal/task", "fsdp", "checkpoint", "data", "record"}, "the loop reaches hardware through the seams alone"},
	"launcher":   {[]string{"record"}, "it starts processes, and knows no tensors"},
	"ray":        {[]string{"launcher"}, "it is one way to place agents"},
	"config": {
		[]string{"train", "data", "model", "fsdp", "checkpoint", "launcher", "ray", "record", "nccl", "internal/base/trainerkeys"},
		"it composes settings, those of nccl too, and chooses no implementation",
	},

	"internal/training/deal":       {[]string{"fsdp"}, "runs and the planner share it, so it knows only the sizes of examples"},
	"internal/training/optstep":    {[]string{"fsdp"}, "it runs one optimizer step, and knows no data or schedule"},
	"internal/run/selftest":        {[]string{"fsdp", "internal/opcheck"}, "it checks any device, and knows neither CUDA nor runs"},
	"internal/kernel/int8gemm":     {[]string{"device"}, "plans, kernels and cuBLAS calls share its layout, and it knows none of them"},
	"internal/kernel/rowshape":     {[]string{"device"}, "it resizes operations, and knows no plans"},
	"internal/kernel/kernelchoice": {[]string{"device"}, "launches and the self-test share its rules, and it knows neither"},
	"internal/opcheck":             {[]string{"device", "internal/kernel/int8gemm", "internal/kernel/kernelchoice"}, "it compares any device with the references, and knows no plans"},
	"internal/run/backend":         {[]string{"config", "train", "cpu", "cuda", "cuda/nvml", "nccl", "collective", "launcher", "internal/planner/autoplan"}, "it opens devices and communicators, and knows no command line"},
	"internal/run/trainstate":      {[]string{"internal/run/losswatch", "checkpoint", "internal/remote/store", "data"}, "it is a file format, and knows no ranks"},
	"internal/planner/autoplan":    {[]string{"config", "internal/planner/predict", "internal/training/endpoint"}, "it chooses settings, and probes no hardware"},
	"internal/planner/stepsize":    {[]string{"internal/planner/autoplan", "internal/training/learningrate", "internal/remote/store"}, "it sizes steps for init, plan and the run alike"},
	"internal/planner/defaults":    {[]string{"internal/planner/stepsize"}, "it chooses values for init and the run alike, and runs no user code"},
	"internal/planner/derive":      {[]string{"internal/planner/defaults", "internal/planner/trained"}, "it derives settings for the run, plan and deploy alike, and probes no hardware"},
	"internal/planner/hardware":    {nil, "it is a file format and a table, and measures nothing"},
	"internal/planner/predict":     {[]string{"fsdp", "internal/training/deal", "internal/training/paging", "internal/planner/hardware"}, "it prices plans, and knows neither configurations nor devices"},
	"runner":                       {[]string{"internal/run/servingfiles", "internal/run/fallback", "internal/run/inference", "internal/run/selftest", "internal/planner/derive", "internal/run/backend", "internal/remote/fetch", "internal/run/trainstate", "runner/internal/metrics", "internal/run/provenance", "doctor", "internal/run/report", "internal/remote/mlflow", "internal/run/modelcard"}, "it runs a configuration, and knows no flags, Ray or Kubernetes"},

	"bench":          {[]string{"internal/opcheck", "internal/planner/predict", "config", "train", "cpu", "cuda", "nccl", "collective", "ray"}, "it measures everything but the command line"},
	"bench/scenario": {[]string{"bench"}, "it compares programs, which it starts as commands, ours too"},
	"bench/report":   {[]string{"bench/scenario"}, "it draws what was measured, and measures nothing"},
	"doctor":         {[]string{"cuda", "cuda/nvml", "record"}, "it says what a machine has, whatever is to run there"},
	"gpucheck":       {[]string{"bench/scenario", "cuda/nvml", "internal/run/selftest"}, "it takes GPUs from who calls it, so that tests run it on the simulator"},
	"cmd/gofsdp":     {[]string{"runner", "cmd/gofsdp/internal/checkprofile", "cmd/gofsdp/internal/infer", "cmd/gofsdp/internal/export", "cmd/gofsdp/internal/submit", "cmd/gofsdp/internal/benchcluster", "cmd/gofsdp/internal/benchrun", "cmd/gofsdp/internal/planreport", "cmd/gofsdp/internal/complete", "cmd/gofsdp/internal/workload", "internal/remote/hub", "gpucheck", "bench/report", "bench/scenario", "config", "deploy", "doctor", "launcher", "train", "cpu", "cuda", "nccl", "ray", "cmd/gofsdp/internal/rayjob", "cmd/gofsdp/internal/initconfig", "internal/run/inference", "cmd/gofsdp/internal/escapes"}, "the simulator is for tests"},

	"cmd/gofsdp/internal/submit":    {[]string{"runner", "ray", "cmd/gofsdp/internal/upload", "cmd/gofsdp/internal/bundle", "cmd/gofsdp/internal/inputs"}, "it connects a run to Ray, and parses no flags"},
	"cmd/gofsdp/internal/workload":  {[]string{"internal/planner/derive", "deploy", "internal/run/trainstate", "internal/run/backend", "cmd/gofsdp/internal/bundle", "cmd/gofsdp/internal/inputs"}, "it describes a configuration to deploy, offline"},
	"e2e/kube":                      {nil, "it has only tests"},
	"e2e/slurm":                     {nil, "it has only tests"},
	"e2e/ray":                       {nil, "it has only tests"},
	"cmd/gofsdp/internal/bundle":    {[]string{"internal/dataformat/dataset"}, "it builds a zip archive, and knows neither Ray nor configurations"},
	"internal/testutil/testcluster": {nil, "it isolates processes, for end-to-end tests"},

	"cmd/gofsdp/internal/rayjob":     {[]string{"cmd/gofsdp/internal/checkreport", "cmd/gofsdp/internal/kube", "cmd/gofsdp/internal/planreport", "cmd/gofsdp/internal/results", "cmd/gofsdp/internal/submit", "cmd/gofsdp/internal/workload"}, "it drives a RayJob from the client, and parses no flags"},
	"cmd/gofsdp/internal/infer":      {[]string{"cmd/gofsdp/internal/rayjob", "cmd/gofsdp/internal/escapes"}, "it turns flags into an inference job, and computes nothing"},
	"cmd/gofsdp/internal/upload":     {[]string{"cmd/gofsdp/internal/results"}, "it moves large inputs, and knows neither Ray nor Kubernetes"},
	"cmd/gofsdp/internal/kube":       {nil, "it calls Kubernetes, and knows neither Ray's APIs nor training"},
	"cmd/gofsdp/internal/results":    {[]string{"internal/run/serving", "record", "internal/remote/store"}, "it copies run directories, and knows neither Ray nor Kubernetes"},
	"cmd/gofsdp/internal/inputs":     {[]string{"config", "internal/remote/fetch", "internal/planner/hardware", "cmd/gofsdp/internal/bundle"}, "it lists a configuration's files, and runs none"},
	"cmd/gofsdp/internal/initconfig": {[]string{"cmd/gofsdp/internal/recipe", "internal/run/serving", "cmd/gofsdp/internal/planreport", "cmd/gofsdp/internal/escapes", "config", "internal/run/backend", "internal/remote/fetch"}, "it writes a configuration, and trains nothing"},
	"cmd/gofsdp/internal/recipe":     {[]string{"internal/base/trainerkeys", "internal/remote/fetch", "train"}, "it translates a trainer's command, and neither runs it nor plans a job"},
	"internal/base/trainerkeys":      {nil, "it is a table of other trainers' keys, and knows no settings"},
	"internal/dataformat/dataset":    {nil, "it assigns files to splits, and reads no rows"},

	"internal/remote/store":        {nil, "it moves files to and from S3, and does not know their contents"},
	"internal/remote/fetch":        {[]string{"internal/remote/store", "internal/remote/hub", "data", "internal/modelfile/adapter"}, "it downloads inputs, and does not know their use"},
	"internal/remote/store/s3test": {[]string{"internal/remote/store"}, "it runs an S3 server for tests"},

	"runner/internal/metrics": {[]string{"train"}, "it serves a run's state, and controls nothing"},
	"internal/run/losswatch":  {[]string{"record"}, "it judges a series of losses, and knows no engine"},
	"internal/run/modelcard":  {[]string{"internal/run/serving", "internal/run/losswatch", "record", "internal/layout"}, "it describes an export, and knows neither weights nor the network"},
	"internal/run/provenance": {[]string{"record"}, "it describes this process, and knows no training"},
	"internal/base/redact":    {nil, "any part may remove credentials from text"},
	"internal/run/fallback":   {[]string{"internal/planner/autoplan"}, "it chooses settings, and starts no process"},
	"internal/run/report":     {[]string{"internal/training/drift", "internal/run/losswatch", "internal/training/score", "record", "internal/remote/store"}, "it reads run directories alone"},

	"cmd/gofsdp/internal/benchcluster": {[]string{"cmd/gofsdp/internal/benchrun", "cmd/gofsdp/internal/submit", "internal/planner/hardware"}, "it benchmarks a Ray cluster, and parses no flags"},

	"internal/dataformat/pixels":    {nil, "it turns image files into patches, and knows no rows or tokens"},
	"internal/dataformat/videofile": {[]string{"internal/dataformat/pixels"}, "it turns video files into frames, and knows no rows or tokens"},
	"internal/dataformat/rows":      {nil, "it reads file formats, and does not interpret columns"},
	"internal/dataformat/sample":    {[]string{"internal/dataformat/rows"}, "it chooses parts of files, and knows neither columns nor stores"},
	"internal/dataformat/jinja":     {[]string{"internal/dataformat/rows"}, "it renders templates, and knows no chats"},
	"internal/dataformat/columns":   {[]string{"internal/dataformat/chat"}, "it maps columns to prompts and answers, and reads no files"},
	"data/internal/rowdecode":       {[]string{"internal/dataformat/columns"}, "it turns a row into a document, and knows no files, tokens or packs"},
	"internal/dataformat/imageref":  {[]string{"internal/dataformat/columns", "internal/dataformat/pixels", "internal/dataformat/videofile", "internal/base/atomicfile"}, "it finds the images and videos that values name, and knows no layouts"},
	"internal/dataformat/literal":   {nil, "it escapes the spellings of added tokens, and knows no templates"},
	"internal/dataformat/boxes":     {nil, "it reads and matches boxes, and knows no images"},
	"internal/dataformat/chat":      {[]string{"internal/dataformat/jinja"}, "it renders conversations as text, and knows no tokens"},

	"internal/dataformat/generalprompts": {[]string{"internal/dataformat/chat"}, "it renders the built-in prompts, and knows no tokens"},
	"internal/dataformat/promptfile":     {nil, "it is a file format, and neither reads rows nor splits them"},
	"internal/dataformat/requests":       {[]string{"internal/dataformat/chat"}, "it samples conversations, and knows neither files nor servers"},

	"internal/base/hfcache":  {nil, "it describes file layouts, and knows neither the network nor models"},
	"train/internal/rollout": {[]string{"fsdp", "data", "internal/training/deal", "internal/base/rowtree"}, "it turns rewards into weighted batches, and knows no text or reward functions"},

	"train/internal/grpo":        {[]string{"train/internal/episode", "train/internal/rollout", "train/internal/task", "internal/training/optstep"}, "it supplies weighted batches, and knows no optimizer or run"},
	"train/internal/episode":     {[]string{"internal/training/endpoint", "train/internal/rollout", "train/internal/decode", "internal/training/toolchat", "internal/training/reward"}, "it generates turns and calls tools, and knows no training"},
	"train/internal/spool":       {nil, "it queues values of any type"},
	"train/internal/tokenrow":    {nil, "it compares rows, and knows no files"},
	"internal/training/endpoint": {[]string{"internal/training/toolchat", "internal/training/reward", "record"}, "it turns requests into tokens, and runs no model"},
	"train/internal/driftprobe":  {[]string{"internal/training/drift", "train/internal/decode", "data"}, "it measures drift, and knows no training"},
	"train/internal/decode":      {[]string{"fsdp"}, "it generates token ids, and knows no text or training"},
	"train/internal/task":        {[]string{"internal/training/imagefeed", "internal/training/openai", "internal/training/score", "train/internal/decode", "fsdp", "data", "record"}, "it scores answers, and knows no training"},
	"internal/remote/hub":        {[]string{"internal/base/hfcache", "internal/base/exit", "internal/base/progress"}, "it downloads files, and knows no model families"},

	"cmd/gofsdp/internal/checkprofile": {[]string{"gpucheck", "internal/run/backend"}, "it turns a check's figures into a profile, and measures nothing"},
	"cmd/gofsdp/internal/checkreport":  {nil, "it collects and archives files, and knows neither GPUs nor Kubernetes"},

	"e2e/serving":                    {nil, "it has only tests"},
	"internal/training/openai":       {nil, "it is an HTTP client, and knows no tasks"},
	"train/internal/servercheck":     {[]string{"train/internal/task", "internal/training/hidden"}, "it scores a server's replies, and loads no model"},
	"internal/run/serving":           {[]string{"internal/visionfamily", "internal/modelfile/rowrecord", "internal/training/hidden"}, "it derives commands, and reads no run directory"},
	"internal/run/servingfiles":      {[]string{"internal/run/serving", "internal/planner/trained", "internal/remote/fetch"}, "it reads a run's records, and no weights or rows"},
	"internal/planner/trained":       {[]string{"train", "config", "internal/remote/store"}, "it reads how a model was trained, and loads no weights"},
	"internal/run/inference":         {[]string{"internal/planner/defaults", "internal/planner/trained", "internal/remote/fetch"}, "it reads a run's config, prints a model's output, and parses no flags"},
	"cmd/gofsdp/internal/benchrun":   {[]string{"bench/scenario", "internal/run/backend"}, "it starts benchmarks, and parses no flags"},
	"cmd/gofsdp/internal/jobtime":    {[]string{"internal/planner/autoplan", "internal/run/trainstate", "internal/remote/hub"}, "it prices the phases of a job, and reads no files"},
	"cmd/gofsdp/internal/planreport": {[]string{"internal/run/inference", "cmd/gofsdp/internal/jobtime", "cmd/gofsdp/internal/workload", "internal/planner/autoplan", "internal/run/trainstate", "internal/run/backend", "internal/remote/fetch"}, "it describes a run, and starts none"},

	"internal/base/rowtree":       {nil, "it links rows, and knows no tensors"},
	"internal/lora":               {[]string{"device"}, "it describes adapters, and knows neither plans nor files"},
	"internal/training/imagefeed": {[]string{"fsdp", "data", "internal/modelfile/adapter", "internal/modelfile/rowrecord"}, "it connects a table of images to the engine, and knows no objective"},
	"internal/visionfamily":       {nil, "it is a table of the vision encoders' designs"},
	"internal/vision":             {[]string{"model"}, "it describes the vision encoder, and knows neither plans nor files"},
	"internal/layout":             {[]string{"model", "internal/vision"}, "it describes a model's files, and reads no weights"},
	"internal/numformat/nf4":      {nil, "it is a number format"},
	"internal/numformat/floats":   {[]string{"safetensors", "device"}, "it converts numbers, and knows no models"},
	"internal/modelfile/held":     {[]string{"checkpoint"}, "it keeps a model's files, and knows no training"},
	"internal/modelfile/adapter":  {[]string{"checkpoint", "internal/modelfile/rowrecord"}, "it is a file format, and knows no training"},
	"cmd/gofsdp/internal/export":  {[]string{"internal/modelfile/adapter", "internal/run/trainstate", "internal/remote/fetch", "internal/run/modelcard"}, "it converts stored weights, and opens no device"},
	"internal/remote/mlflow":      {[]string{"record", "internal/remote/store"}, "it reads run directories, and knows no training"},
	"internal/base/draft":         {nil, "it looks up token ids, and knows no model"},
	"internal/base/rss":           {nil, "any part may measure its memory"},
	"internal/base/cgroup":        {nil, "any part may read the process's limits"},
	"internal/base/nvlibs":        {nil, "it judges NVIDIA's libraries, and loads none"},
	"internal/base/nvdriver":      {nil, "any part may read the kernel driver's release"},
	"internal/base/version":       {nil, "any part may identify a build"},
	"internal/base/diskspace":     {nil, "any part may measure free space"},
	"internal/base/thirdparty":    {nil, "any part may interpret another program's message"},

	"internal/rules":             {nil, "it reads the code as text"},
	"internal/golden":            {nil, "it reads golden files, for the tests of any part"},
	"internal/optest":            {[]string{"internal/opcheck", "internal/testutil/testtier"}, "it tests any implementation of the compute seam against the reference"},
	"internal/testutil/hubmodel": {[]string{"model", "internal/numformat/floats", "internal/layout", "data"}, "it writes a small model for the tests of any part"},
	"internal/testutil/idlegpu":  {[]string{"fsdp"}, "it stands in for GPUs in the tests of any part"},
	"internal/testutil/allocs":   {nil, "it counts allocations for the tests of any part"},
	"internal/testutil/pairwise": {nil, "it chooses cases for the tests of any part"},

	"internal/base/atomicfile":       {nil, "every part may import it"},
	"cmd/gofsdp/internal/escapes":    {[]string{"config"}, "it examines a configuration's text"},
	"cmd/gofsdp/internal/complete":   {nil, "it completes any command line that kong describes"},
	"internal/base/configkey":        {nil, "every part may import it"},
	"internal/base/packed":           {nil, "every part may import it"},
	"internal/base/text":             {nil, "every part may import it"},
	"internal/base/rowcount":         {nil, "every part may import it"},
	"internal/base/textfile":         {nil, "every part may import it"},
	"internal/base/usercache":        {nil, "every part may import it"},
	"internal/base/lazyregexp":       {nil, "every part may import it"},
	"internal/base/imageid":          {nil, "every part may import it"},
	"internal/base/stats":            {nil, "every part may import it"},
	"internal/base/exit":             {nil, "any part may attach an exit code to an error"},
	"internal/modelfile/rowrecord":   {[]string{"data"}, "exports and evaluation share it"},
	"train/internal/forgetting":      {[]string{"train/internal/driftprobe", "internal/training/samplelimit"}, "it answers general prompts, and knows no training"},
	"internal/training/speculation":  {[]string{"fsdp"}, "training and the planner share it"},
	"internal/training/paging":       {[]string{"fsdp"}, "training and the planner share it"},
	"internal/training/generalshape": {[]string{"data", "internal/training/paging"}, "training and the planner share it"},
	"internal/training/drift":        {[]string{"record", "internal/dataformat/generalprompts", "internal/training/preference"}, "training and the report share it"},
	"internal/training/roles":        {[]string{"fsdp", "internal/modelfile/adapter"}, "it decides what trains, and knows no data or objective"},
	"internal/training/runsize":      {nil, "training and the planner share it"},
	"internal/training/samplelimit":  {nil, "training and the planner share it"},
	"internal/training/preference":   {nil, "training, init, the planner and the report share its table"},
	"internal/training/learningrate": {nil, "init and training share it"},
	"internal/training/score":        {[]string{"record", "internal/dataformat/chat", "internal/dataformat/boxes"}, "it compares texts, and knows no model"},
	"internal/training/toolchat":     {[]string{"internal/training/imagefeed", "internal/training/score", "data"}, "it renders and parses the turns of an episode, and runs no tool or model"},
	"internal/training/reward":       {[]string{"internal/training/score", "internal/training/pydeps"}, "it scores completions, and knows no model or training"},
	"internal/training/pydeps":       {[]string{"internal/training/pyworker"}, "it reads the user's Python, and runs none of it"},
	"internal/training/pyworker":     {nil, "it runs a process, and knows no rewards"},
	"internal/base/parallel":         {nil, "every part may import it"},
	"internal/base/finitejson":       {nil, "any part may store a metric that is not finite"},
	"internal/training/hidden":       {[]string{"data", "internal/training/score"}, "training, the serving files and the check of a server share it"},
	"internal/base/progress":         {nil, "any part may report progress"},
	"internal/testutil/testvideo":    {nil, "it writes video files for the tests of any part"},
	"internal/testutil/testtier":     {nil, "it marks long tests and seeds random ones in any part"},
}

// utilityParts depend on no other parts than these, and every part may import them.
var utilityParts = []string{"internal/base/lazyregexp", "internal/base/finitejson", "internal/base/parallel", "internal/base/packed", "internal/base/configkey", "internal/base/imageid", "internal/base/version", "internal/base/diskspace", "internal/base/cgroup", "internal/base/nvlibs", "internal/base/nvdriver", "internal/base/rss", "internal/base/thirdparty", "internal/base/redact", "internal/base/hfcache", "internal/base/usercache", "internal/base/exit", "internal/base/progress", "internal/base/atomicfile", "internal/base/text", "internal/base/textfile", "internal/base/rowcount", "internal/base/stats"}

// testOnlyParts are imported by tests alone; the simulator also by what internal/run/backend has under its build tag.
var testOnlyParts = []string{"internal/remote/store/s3test", "internal/testutil/testcluster", "internal/golden", "internal/optest", "internal/testutil/idlegpu", "internal/testutil/allocs", "internal/testutil/hubmodel", "internal/testutil/pairwise", "internal/rules", "internal/testutil/testtier", "internal/testutil/testvideo", "cuda/sim"}

// library is a module of others: which parts may import it, outside tests, and why no others.
type library struct {
	parts []string
	why   string
}

// libraries are the modules that this one requires; another one is a decision, which is noted here.
var libraries = map[string]library{
	"github.com/prometheus":             {[]string{"runner/internal/metrics"}, "metrics are served in one place"},
	"github.com/alecthomas/kong":        {[]string{"cmd/gofsdp", "cmd/gofsdp/internal/complete", "cmd/gofsdp/internal/infer"}, "the command line is parsed in one place"},
	"github.com/goccy/go-yaml":          {[]string{"config", "bench/scenario", "internal/run/report", "internal/remote/mlflow"}, "YAML is read strictly: configurations, and lists of what is compared"},
	"github.com/ray-project/kuberay":    {[]string{"deploy", "cmd/gofsdp/internal/rayjob"}, "only the deploy commands know Kubernetes"},
	"k8s.io":                            {[]string{"deploy", "cmd/gofsdp/internal/workload", "cmd/gofsdp/internal/kube", "cmd/gofsdp/internal/rayjob"}, "only the deploy commands know Kubernetes"},
	"go.yaml.in/yaml/v3":                {[]string{"deploy", "cmd/gofsdp/internal/recipe", "internal/dataformat/dataset", "internal/run/modelcard"}, "manifests and the Hub's cards are read by the parser family of kubectl and PyYAML, with line numbers"},
	"sigs.k8s.io/yaml":                  {[]string{"cmd/gofsdp/internal/rayjob"}, "manifests are converted to JSON with it, as by kubectl"},
	"github.com/NVIDIA/go-nvml":         {[]string{"cuda/nvml"}, "the management library is asked in one place"},
	"golang.org/x/term":                 {[]string{"cmd/gofsdp", "cmd/gofsdp/internal/infer"}, "only the command line knows terminals"},
	"golang.org/x/text":                 {[]string{"data", "internal/dataformat/jinja", "internal/base/textfile"}, "files are decoded in one place; the tokenizer and templates normalize text"},
	"golang.org/x/image":                {[]string{"internal/dataformat/pixels"}, "images are decoded in one place"},
	"golang.org/x/sync":                 {[]string{"train/internal/servercheck", "data", "internal/dataformat/sample", "internal/dataformat/pixels", "internal/run/trainstate", "internal/remote/hub", "internal/remote/store", "internal/remote/fetch", "internal/run/report", "cmd/gofsdp/internal/upload"}, "it is for worker pools"},
	"github.com/aws":                    {[]string{"internal/remote/store", "internal/remote/mlflow"}, "S3 is accessed in one place, and SageMaker's MLflow in another"},
	"github.com/bmatcuk/doublestar/v4":  {[]string{"data", "internal/remote/fetch", "cmd/gofsdp/internal/bundle", "internal/dataformat/dataset", "cmd/gofsdp/internal/inputs", "cmd/gofsdp/internal/rayjob", "cmd/gofsdp/internal/planreport", "cmd/gofsdp/internal/submit"}, "only data paths and exclusions are globs"},
	"github.com/klauspost/compress":     {[]string{"internal/dataformat/rows", "cmd/gofsdp/internal/bundle"}, "data files are decompressed in one place, and uploads compressed in another"},
	"github.com/apache/arrow-go/v18":    {[]string{"internal/dataformat/rows"}, "data files are parsed in one place"},
	"github.com/google/flatbuffers":     {[]string{"internal/dataformat/rows"}, "Arrow's headers are checked before its reader allocates"},
	"github.com/andybalholm/brotli":     {[]string{"internal/dataformat/rows"}, "data files are decompressed in one place"},
	"github.com/pierrec/lz4/v4":         {[]string{"internal/dataformat/rows"}, "data files are decompressed in one place"},
	"github.com/xuri/excelize/v2":       {[]string{"internal/dataformat/rows"}, "data files are parsed in one place"},
	"github.com/parquet-go/parquet-go":  {[]string{"internal/dataformat/rows"}, "data files are parsed in one place"},
	"github.com/tidwall/gjson":          {[]string{"internal/planner/defaults", "cmd/gofsdp/internal/recipe", "internal/training/endpoint", "internal/training/toolchat", "internal/dataformat/boxes", "internal/training/openai", "train/internal/servercheck", "internal/run/serving", "internal/dataformat/rows", "internal/dataformat/jinja", "internal/dataformat/chat", "internal/dataformat/columns", "internal/dataformat/imageref", "data", "data/internal/rowdecode", "internal/training/score", "internal/training/reward", "train/internal/task", "cmd/gofsdp/internal/initconfig"}, "only rows need ordered JSON without reflection"},
	"google.golang.org/protobuf":        {[]string{"record", "launcher"}, "only TensorBoard's events and the control plane's messages are protobuf"},
	"google.golang.org/grpc":            {[]string{"launcher"}, "only the control plane is remote calls: tensors have transports of their own"},
	"gonum.org/v1/gonum":                {[]string{"bench", "bench/report"}, "statistics are for the bench and for tests: its products are ten times slower than ours"},
	"golang.org/x/perf":                 {[]string{"bench/report"}, "only bench compare needs significance tests"},
	"gonum.org/v1/plot":                 {[]string{"bench/report"}, "plots are drawn in one place"},
	"golang.org/x/sys":                  {[]string{"internal/opcheck", "runner", "internal/base/exit", "device", "cpu", "safetensors", "record", "data", "internal/dataformat/promptfile", "internal/dataformat/videofile", "cuda", "cuda/sim/ptx", "nccl", "collective", "launcher", "checkpoint", "internal/modelfile/held", "doctor", "cmd/gofsdp", "cmd/gofsdp/internal/rayjob"}, "whatever knows no operating system stays portable"},
	"pgregory.net/rapid":                {nil, "it is for tests"},
	"go.uber.org/goleak":                {nil, "it is for tests"},
	"github.com/google/go-cmp":          {nil, "it is for tests, and panics by design"},
	"github.com/pmezard/go-difflib":     {nil, "it is for tests"},
	"github.com/cockroachdb/datadriven": {nil, "it is for tests"},
	"github.com/rogpeppe/go-internal":   {nil, "it is for tests"},
	"github.com/nlpodyssey/safetensors": {nil, "it is the witness that our own package is tested against"},
}

// cgoParts are where C may be.
var cgoParts = []string{"cpu", "cuda", "cuda/nvml", "cuda/sim", "nccl"}

func TestImportsPointDown(t *testing.T) {
	for _, f := range sourceFiles(t) {
		for _, imp := range f.imports {
			if why := forbidden(f, imp.path); why != "" {
				t.Errorf("%s:%d: %s imports %s: %s", f.path, imp.line, f.part(), imp.path, why)
			}
		}
	}
}

func TestEveryPartHasARule(t *testing.T) {
	for _, f := range sourceFiles(t) {
		if _, ok := parts[f.part()]; !ok {
			t.Errorf("%s: no rule says what %s may import, and why; add it to parts", f.path, f.part())
		}
	}
}

// A package that only the command line uses belongs under cmd/gofsdp/internal.
func TestInternalPackagesHaveLibraryUsers(t *testing.T) {
	commandOnly := map[string]bool{}
	for _, f := range sourceFiles(t) {
		for _, imp := range f.imports {
			target := partOf(strings.TrimPrefix(imp.path, module+"/"))
			if f.isTest() || target == f.part() || !strings.HasPrefix(imp.path, module+"/internal/") {
				continue
			}
			only, seen := commandOnly[target]
			commandOnly[target] = (only || !seen) && strings.HasPrefix(f.path, "cmd/gofsdp/")
		}
	}
	for target, only := range commandOnly {
		if only {
			t.Errorf("only cmd/gofsdp imports %s; move it to cmd/gofsdp/internal", target)
		}
	}
}

func TestNoRuleLeadsBackToItself(t *testing.T) {
	for name, p := range parts {
		for _, below := range p.may {
			if _, ok := parts[below]; !ok {
				t.Errorf("%s may import %s, which is no part", name, below)
			}
			if reach(below)[name] {
				t.Errorf("%s may import %s, which may import %s", name, below, name)
			}
		}
		if p.why == "" {
			t.Errorf("the rule of %s has no reason", name)
		}
	}
}

// TestTheRulesForbid shows the rules a few files that break them, and some that do not.
func TestTheRulesForbid(t *testing.T) {
	for _, c := range []struct {
		file, imports string // the file with its build tag behind it
		want          string // part of the reason, "" where it is allowed
	}{
		{"model/qwen.go", module + "/device", ""},
		{"model/qwen.go", module + "/fsdp", "knows no ranks"},
		{"model/qwen_test.go", module + "/cpu", ""},
		{"train/loop.go", module + "/device", ""},
		{"train/loop.go", module + "/cpu", "through the seams"},
		{"data/tokenizer/bpe.go", module + "/data/cache", ""},
		{"data/tokenizer/bpe.go", module + "/model", "know no model"},
		{"config/config.go", module + "/cpu", "chooses no implementation"},
		{"cuda/driver.go", module + "/cuda/sim", "tests alone"},
		{"cuda/sim/driver.go", module + "/cuda", ""},
		{"train/loop.go", module + "/internal/golden", "tests alone"},
		{"cmd/gofsdp/train.go", module + "/cpu", ""},
		{"cmd/gofsdp/gpu.go", module + "/cuda/sim", "tests alone"},
		{"internal/run/backend/sim.go,sim", module + "/cuda/sim", ""},
		{"internal/run/backend/sim.go,sim", module + "/internal/golden", "tests alone"},
		{"train/loop.go,sim", module + "/cuda/sim", "tests alone"},
		{"config/config.go", module + "/nccl", ""},
		{"cmd/gofsdp/train.go", "github.com/alecthomas/kong", ""},
		{"train/loop.go", "github.com/alecthomas/kong", "in one place"},
		{"train/loop.go", "github.com/google/go-cmp/cmp", "for tests"},
		{"train/loop_test.go", "github.com/google/go-cmp/cmp", ""},
		{"train/loop.go", "github.com/google/go-cmpx", "no rule"},
		{"train/loop_test.go", "example.com/new", "no rule"},
		{"train/loop.go", "net/http", ""},
		{"cpu/pool.go", "C", ""},
		{"device/host.go", "C", "without a C compiler"},
		{"runner/train.go", module + "/cmd/gofsdp/internal/bundle", "knows no flags"},
		{"internal/run/report/diff.go", module + "/train", "run directories alone"},
		{"internal/run/report/diff.go", module + "/config", "run directories alone"},
		{"newpart/x.go", module + "/device", "no rule"},
	} {
		file, tag, _ := strings.Cut(c.file, ",")
		got := forbidden(sourceFile{path: file, sim: tag == "sim"}, c.imports)
		if (c.want == "") != (got == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s importing %s: %q, want %q", c.file, c.imports, got, c.want)
		}
	}
}

// forbidden says why a file may not import a path, "" where it may.
func forbidden(f sourceFile, path string) string {
	if path == "C" {
		if slices.Contains(cgoParts, f.part()) {
			return ""
		}
		return "C is for " + strings.Join(cgoParts, ", ") + ": everything else builds without a C compiler"
	}
	if path == module || strings.HasPrefix(path, module+"/") {
		target := partOf(strings.TrimPrefix(strings.TrimPrefix(path, module), "/"))
		rule, known := parts[f.part()]
		switch {
		case !known:
			return "no rule says what it may import"
		case f.isTest() || target == f.part() || slices.Contains(utilityParts, target):
			return ""
		case f.sim && f.part() == "internal/run/backend" && target == "cuda/sim":
			return "" // a program for tests, which no user gets
		case slices.Contains(testOnlyParts, target) && !slices.Contains(testOnlyParts, f.part()):
			return target + " is for tests alone"
		case !reach(f.part())[target]:
			below := slices.Sorted(maps.Keys(reach(f.part())))
			return fmt.Sprintf("%s; it may import %s", rule.why, strings.Join(below, ", "))
		}
		return ""
	}
	if first, _, _ := strings.Cut(path, "/"); !strings.Contains(first, ".") {
		return "" // the standard library
	}
	for name, lib := range libraries {
		if path != name && !strings.HasPrefix(path, name+"/") {
			continue
		}
		if f.isTest() || slices.Contains(lib.parts, f.part()) || slices.Contains(testOnlyParts, f.part()) {
			return ""
		}
		return lib.why
	}
	return "no rule allows this library; add it to libraries, with its reason"
}

// reach is the set of parts that a part may import, directly or through others.
func reach(name string) map[string]bool {
	found := map[string]bool{}
	var visit func(string)
	visit = func(name string) {
		for _, below := range parts[name].may {
			if !found[below] {
				found[below] = true
				visit(below)
			}
		}
	}
	visit(name)
	return found
}

// partOf returns the part that a folder belongs to: the longest entry of parts that is it or is above
// it, else its first two names below cmd and internal, and its first elsewhere.
func partOf(folder string) string {
	best := ""
	for name := range parts {
		if (folder == name || strings.HasPrefix(folder, name+"/")) && len(name) > len(best) {
			best = name
		}
	}
	if best != "" {
		return best
	}
	names := strings.SplitN(folder, "/", 3)
	if len(names) > 1 && (names[0] == "cmd" || names[0] == "internal") {
		return names[0] + "/" + names[1]
	}
	return names[0]
}
