package initconfig

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/eval/specialtokens"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
)

// advisor adds notes on a finished draft. It changes no key.
type advisor struct{ *draft }

// noteConfig adds the notes that need no plan of a cluster's job.
func (ad advisor) noteConfig() {
	ad.noteSample()
	ad.noteLongSequences(backend.HostMemory())
	ad.noteValidationFile()
	if warning := stepsize.MaxLengthWarning(ad.cfg); warning != "" {
		ad.Notes = append(ad.Notes, warning)
	}
	ad.notePaths()
	if m := ad.Model; !m.Pretrained && ad.cfg.Train.CheckInitialWeights(m.Source, ad.cfg.Data) != nil {
		ad.notef("%s has no weights, so train will stop; copy them there and repeat init, or set train.weights: fresh", m.Dir)
	}
	if warning := specialtokens.NewTokensWarning(ad.cfg.Train.NewTokens, ad.Data); warning != "" {
		ad.Notes = append(ad.Notes, warning)
	}
}

// notePaths names an input that a cluster would not receive.
func (ad advisor) notePaths() {
	for _, path := range ad.inputs() {
		if path != "" && !filepath.IsLocal(path) && !strings.Contains(path, "://") {
			ad.notef("%s is absolute or outside this directory, so it is not uploaded to a cluster; there it must exist on every node", path)
			return
		}
	}
}

// noteLongSequences says whether sequences beyond defaults.LongLength can be trained in memory bytes,
// which is 0 if unknown. The estimate is for one CPU rank that recomputes every block.
func (ad advisor) noteLongSequences(memory int64) {
	length, s := ad.cfg.Data.SequenceLength, ad.cfg.Train
	if length <= defaults.LongLength {
		return
	}
	s.Batch = 1
	s.MicroBatch = 1
	s.Recompute = string(fsdp.RecomputeBlock)
	plan, err := s.NewPlan(ad.Model.Config, length)
	if err != nil {
		ad.Notes = append(ad.Notes, err.Error())
		return
	}
	need := fmt.Sprintf("on a CPU, a sequence of %d tokens needs %s of memory", length, text.Bytes(plan.Bytes()))
	if memory > 0 && plan.Bytes() > memory {
		need += fmt.Sprintf(", and this machine has %s, so the run needs GPUs or a cluster", text.Bytes(memory))
	}
	ad.Notes = append(ad.Notes, need+"; gofsdp plan with --hardware g6.12xlarge --ranks 8 --nodes 2 checks it on eight L4s")
}

// noteSample says what it means that only a sample was read.
func (ad advisor) noteSample() {
	if !ad.Volume.Sampled {
		return
	}
	ad.Summary += " (estimated)"
	note := "the data is large, so only a sample of its rows was read and checked, and all counts are estimates; "
	if !ad.fixed["data.sequence_length"] && (ad.HasExamples() || ad.cfg.Train.Generates()) {
		note += "data.sequence_length has a margin of up to 25% for longer rows; "
	}
	ad.Notes = append(ad.Notes, note+"the run counts exactly, also any example that does not fit")
}

// noteValidationFile names a validation or test file that belongs to the training data and is not used.
func (ad advisor) noteValidationFile() {
	if len(ad.cfg.Data.Validation)+len(ad.cfg.Train.Task.Path) > 0 {
		return
	}
	for _, path := range ad.cfg.Data.TrainingPaths() {
		if file := heldOutSibling(path, ad.cfg.Data.TrainingPaths()); file != "" {
			ad.Notes = append(ad.Notes, text.ShellJoin(file)+" is not used; "+ad.heldOutAdvice(file))
			return
		}
	}
}

// heldOutAdvice says how to use a held-out file. It never suggests a test file as validation data,
// which chooses the exported step and would bias the test score.
func (ad advisor) heldOutAdvice(file string) string {
	repeatWith := func(key string) string {
		return "repeat init with --force --set " + text.ShellJoin(key+"="+listItem(DataPath(file)))
	}
	switch {
	case !dataset.NamedTest(filepath.Base(file)):
		return "to evaluate on it in place of rows held out of the training data, " + repeatWith("data.validation")
	case ad.cfg.Train.Task.HeldOut: // the rows have answers that a task can score
		return "to score it before and after training, " + repeatWith("train.task.path")
	}
	return "score it with gofsdp eval after training"
}

// heldOutSibling returns the held-out file beside a training file, or in a directory of splits, or "".
func heldOutSibling(path string, training []string) string {
	info, err := os.Stat(path)
	if err != nil { // a glob or a URI
		return ""
	}
	dir, name := filepath.Split(path)
	if info.IsDir() {
		dir = path
	}
	entries, _ := os.ReadDir(filepath.Clean(dir)) // the note is optional
	var names []string
	for _, e := range entries {
		if !e.IsDir() && !isAmong(filepath.Join(dir, e.Name()), training) {
			names = append(names, e.Name())
		}
	}
	if info.IsDir() {
		split := dataset.ByName(names, dataset.Training, nil)
		if split.Others == nil || split.Files == nil {
			return ""
		}
		name, names = split.Files[0], split.Others
	}
	if sibling := dataset.HeldOutSibling(name, names); sibling != "" {
		return filepath.Join(dir, sibling)
	}
	return ""
}

func isAmong(file string, paths []string) bool {
	return slices.ContainsFunc(paths, func(path string) bool { return filepath.Clean(path) == file })
}

// listItem quotes a path that --set would otherwise split or read as YAML.
func listItem(path string) string {
	if strings.ContainsAny(path, ",[") {
		return fmt.Sprintf("[%q]", path)
	}
	return path
}
