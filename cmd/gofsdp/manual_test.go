package main

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

var (
	manualBlock   = regexp.MustCompile("(?s)```(sh|console)\n(.*?)```")
	manualCommand = regexp.MustCompile(`(?m)^(?:\$ | *)((?:gofsdp|aws s3 sync) .*?)(?: +[#|] .*)?$`)
	shellWord     = regexp.MustCompile(`(?:[^\s'"]|'[^']*'|"[^"]*")+`)
	quotedText    = regexp.MustCompile(`'([^']*)'|"([^"]*)"`)
	resultPath    = regexp.MustCompile(`^runs/[^/]+/(model|adapter|replies.jsonl)$`)
	// unfitJob matches the warnings of a job that would not start or finish.
	unfitJob = regexp.MustCompile(`stays Pending|may write|need credentials|leave out the model|cannot be predicted|does not fit|is not known on this machine`)
)

// exampleMark starts a further example in a page.
const exampleMark = "<!-- tested -->"

// manualCommands returns the words of a page's commands, or of those in its first example.
func manualCommands(page string, onlyFirst bool) (commands [][]string) {
	for _, block := range manualBlock.FindAllStringSubmatch(strings.ReplaceAll(page, "\\\n", ""), -1) {
		if strings.Contains(block[2], "\ngofsdp: ") { // it shows an error
			continue
		}
		for _, line := range manualCommand.FindAllStringSubmatch(block[2], -1) {
			words := shellWord.FindAllString(line[1], -1)
			for i := range words {
				words[i] = quotedText.ReplaceAllString(words[i], "$1$2")
			}
			commands = append(commands, words)
		}
		if onlyFirst && commands != nil {
			break
		}
	}
	return commands
}

// manualFiles returns the README, the measurements and every page under docs.
func manualFiles(t *testing.T) []string {
	files := []string{"../../README.md", "../../bench/measurements.md"}
	mustSucceed(t, filepath.WalkDir("../../docs", func(name string, _ fs.DirEntry, err error) error {
		if filepath.Ext(name) == ".md" {
			files = append(files, name)
		}
		return err
	}))
	return files
}

// TestManualAtRealSize runs the commands of the README, the tutorial, the recipes and each guide's first example, with
// the shapes of the models that they name. A command that would compute goes as far as its plan or its RayJob, and then gets
// the results that its config promises.
func TestManualAtRealSize(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	site := newManualSite(t)
	for _, file := range manualFiles(t) {
		page, err := os.ReadFile(file)
		mustSucceed(t, err)
		if file == "../../docs/migrating/scripts.md" { // it needs transformers; make test-scripts runs such commands
			continue
		}
		isTutorial := file == "../../docs/tutorial.md"
		comparesNotes := isTutorial || strings.Contains(file, "/recipes/")
		runsInFull := file == "../../README.md" || comparesNotes
		for part := range strings.SplitSeq(string(page), exampleMark) {
			commands := manualCommands(part, !runsInFull)
			if commands == nil {
				continue
			}
			t.Run(strings.TrimPrefix(file, "../../"), func(t *testing.T) {
				// The README, the tutorial and the recipes use the same commands, but read no model from S3.
				if !runsInFull && !strings.Contains(fmt.Sprint(commands), "eval s3://") && isReleased(file, commands) {
					testtier.Full(t)
				}
				r := site.newReader(t)
				r.notes = new(strings.Builder)
				if isTutorial {
					r.writeTutorialRows()
				}
				if !slices.ContainsFunc(commands, func(words []string) bool { return words[1] == "init" }) {
					r.continueEarlierRun(fmt.Sprint(commands))
				}
				for _, words := range commands {
					r.follow(words[1:])
				}
				if comparesNotes {
					r.compareNotes(file)
				}
			})
		}
	}
}

// isReleased reports whether a guide has that example in the commit GOFSDP_RELEASE, which CI sets to the newest release.
func isReleased(file string, example [][]string) bool {
	release := os.Getenv("GOFSDP_RELEASE")
	if release == "" {
		return false
	}
	page, err := exec.Command("git", "show", release+":"+file).Output()
	return err == nil && slices.ContainsFunc(strings.Split(string(page), exampleMark), func(part string) bool {
		return slices.EqualFunc(manualCommands(part, true), example, slices.Equal)
	})
}

func mustSucceed(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// manualReader follows one page in a directory of its own.
type manualReader struct {
	*manualSite
	t   testing.TB
	dir string
}

// continueEarlierRun provides the config and the run that a guide takes for granted.
func (r manualReader) continueEarlierRun(commands string) {
	r.write("run.yaml", "{model: Qwen/Qwen2.5-1.5B, data: {path: [chats.jsonl]}, train: {precision: auto, lora: {rank: 16}}}")
	if !strings.Contains(commands, "/model") && !strings.Contains(commands, "/adapter") {
		return
	}
	r.writeResults("run.yaml", nil)
	if strings.Contains(commands, "s3://BUCKET/runs/") {
		r.follow([]string{"s3", "sync", "runs/run-0001", "s3://BUCKET/runs/NAME"})
	}
}

func (r manualReader) follow(args []string) {
	r.t.Log(text.ShellJoin(args...))
	if args[0] == "s3" {
		mustSucceed(r.t, os.CopyFS(filepath.Join(r.buckets, strings.TrimPrefix(args[3], "s3://")), os.DirFS(filepath.Join(r.dir, args[2]))))
		return
	}
	var output string
	if i := slices.Index(args, ">"); i >= 0 {
		args, output = args[:i], args[i+1]
	}
	for i, arg := range args {
		if _, err := os.Stat(filepath.Join(r.dir, arg)); err != nil && resultPath.MatchString(arg) {
			r.t.Fatalf("no earlier command writes %s", arg)
		}
		args[i] = cmp.Or(map[string]string{"MODEL": "Qwen/Qwen2.5-1.5B-Instruct", "NAME": "name"}[arg], arg)
	}
	parsed, err := newParser().Parse(args)
	mustSucceed(r.t, err)
	var printed string
	switch command, _, _ := strings.Cut(parsed.Command(), " <"); command {
	case "init":
		mustSucceed(r.t, os.RemoveAll(filepath.Join(r.dir, args[1]))) // a page may show alternatives
		r.run(args...)
	case "plan", "data inspect", "deploy render", "deploy lint", "deploy rbac", "completion":
		printed = r.run(args...)
	case "train", "submit":
		layout := flagsNamed(args, "--ranks")
		if !slices.Contains(layout, "--ranks=1") { // such a config need not suit a cluster
			layout = []string{"--ranks=8", "--nodes=2"}
		}
		r.run(slices.Concat([]string{"plan", args[1], "--hardware=g6.12xlarge"}, layout, flagsNamed(args, "--set"))...)
		r.writeResults(args[1], args)
	case "deploy run":
		r.createJob(args)
		r.writeResults(args[2], args)
	case "deploy eval":
		r.createJob(args)
	case "deploy generate":
		r.createJob(args)
		r.write("runs/NAME/replies.jsonl", manualRows(generatedRow))
	case "eval", "generate":
		printed = manualRows(generatedRow)
		if command == "eval" && !slices.Contains(args, "--server") && !slices.Contains(args, "--drift") || slices.Contains(args, "--input") { // e2e/serving has the servers
			r.run(slices.Concat([]string{"deploy"}, args, []string{"--dry-run"})...)
		}
	}
	if output != "" {
		r.write(output, printed)
	}
}

func flagsNamed(args []string, name string) (flags []string) {
	for i, arg := range args {
		if arg == name {
			flags = append(flags, name+"="+args[i+1])
		}
	}
	return flags
}

func (r manualReader) execute(args []string) (stdout, all string, err error) {
	stdout, all, err = r.output(args)
	r.recordNotes(args[0], all)
	if args[0] == "deploy" && unfitJob.MatchString(all) {
		r.t.Errorf("the job would not run:\n%s", all)
	}
	return stdout, all, err
}

// output runs gofsdp, and returns its standard output alone and followed by its standard error.
func (r manualReader) output(args []string) (stdout, all string, _ error) {
	var stderr strings.Builder
	command := exec.Command("gofsdp", args...)
	command.Dir = r.dir
	command.Env = r.env
	command.Stderr = &stderr
	out, err := command.Output()
	return string(out), string(out) + stderr.String(), err
}

func (r manualReader) run(args ...string) string {
	out, all, err := r.execute(args)
	if err != nil {
		r.t.Fatalf("%v: %v\n%s", args, err, all)
	}
	return out
}

// createJob expects a RayJob whose pods fit the nodes of the published example.
func (r manualReader) createJob(args []string) {
	_, all, _ := r.execute(append(args, "--binary", r.binary)) // the stand-in ends it after the creation
	job := r.takeJob("ray-train")                              // the default namespace
	if job == nil {
		r.t.Fatalf("no RayJob was created:\n%s", all)
	}
	r.checkPodSizes(job)
}

// takeJob returns the RayJob that was created in a namespace since the last call, or nil.
func (s *manualSite) takeJob(namespace string) *rayv1.RayJob {
	stored, _ := s.created.LoadAndDelete(namespace)
	job, _ := stored.(*rayv1.RayJob)
	return job
}

func (r manualReader) checkPodSizes(job *rayv1.RayJob) {
	fits := func(pod corev1.PodTemplateSpec, cpus, memoryGiB, diskGiB int64) {
		q := pod.Spec.Containers[0].Resources.Requests
		if q.Cpu().Value() >= cpus || q.Memory().Value() >= memoryGiB<<30 || q.StorageEphemeral().Value() > diskGiB<<30*9/10 {
			r.t.Errorf("a pod requests %v CPUs, %v of memory and %v of disk", q.Cpu(), q.Memory(), q.StorageEphemeral())
		}
	}
	fits(job.Spec.RayClusterSpec.HeadGroupSpec.Template, 4, 16, 80)
	fits(job.Spec.RayClusterSpec.WorkerGroupSpecs[0].Template, 48, 192, 200)
}
