package main

import (
	"bufio"
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/gofsdp/gofsdp/internal/safetensors"
)

// disturb repeats the run, and changes its files after it has loaded them. It must end with the same exports,
// if need be after a resume from a checkpoint.
func (r *tinyJob) disturb() {
	args := slices.Concat([]string{"train", "--set=run.name=disturbed"}, r.trainArgs)
	const tries = 10 // a short run can end before it is paused
	for range tries {
		mustSucceed(r.t, os.RemoveAll(r.dir+"/runs/disturbed"))
		restore, output, err := r.runDisturbed(args)
		if restore == nil {
			continue
		}
		r.t.Log(output)
		restore()
		if err != nil {
			r.resumeDisturbed(args, output)
		}
		r.compareExports()
		return
	}
	r.t.Fatal("the run always ended before it was paused")
}

// resumeDisturbed expects the steps that a failed run has completed to be in a checkpoint.
func (r *tinyJob) resumeDisturbed(args []string, output string) {
	_, run := r.loadRun("disturbed")
	if !run.Resumable && run.ExportedStep > 0 { // only an evaluation of the export has failed
		return
	}
	if step := run.Attempts[0].LastStep; step > 0 {
		if _, err := os.Stat(fmt.Sprintf("%s/runs/disturbed/checkpoint_%06d", r.dir, step)); err != nil {
			r.t.Fatalf("the disturbed run has lost its %d steps:\n%s", step, output)
		}
	}
	r.mustRun(args...)
}

// runDisturbed pauses the run before it saves anything, and calls changeFiles. restore is nil if that came too late.
func (r *tinyJob) runDisturbed(args []string) (restore func(), output string, _ error) {
	command := exec.CommandContext(r.t.Context(), "gofsdp", args...)
	command.Dir = r.dir
	command.Env = r.env
	pipe, err := command.StdoutPipe()
	mustSucceed(r.t, err)
	command.Stderr = command.Stdout
	mustSucceed(r.t, command.Start())
	paused := false
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		output += lines.Text() + "\n"
		if paused || !trainedStep.Match(lines.Bytes()) {
			continue
		}
		paused = true
		command.Process.Signal(syscall.SIGSTOP) // fails only if the run has ended
		if _, err := os.Stat(r.dir + "/runs/disturbed/" + r.export()); err != nil {
			restore = r.changeFiles()
		}
		command.Process.Signal(syscall.SIGCONT)
	}
	err = command.Wait()
	if !paused {
		r.t.Fatalf("the run took no step: %v\n%s", err, output)
	}
	return restore, output, err
}

// changeFiles removes the caches, or puts other contents in all folders that hold the model. It returns the undo.
func (r *tinyJob) changeFiles() (restore func()) {
	if r.is("disturbance", "cache") {
		mustSucceed(r.t, os.RemoveAll(r.dir+"/.cache"))
		mustSucceed(r.t, os.RemoveAll(r.dir+"/.hf"))
		return func() {}
	}
	originals := map[string][]byte{}
	for _, dir := range []string{"base", ".hf/hub", "runs/first/adapter"} {
		_ = filepath.WalkDir(filepath.Join(r.dir, dir), func(path string, _ fs.DirEntry, _ error) error { // a start has only some
			if ext := filepath.Ext(path); ext == ".safetensors" || ext == ".json" || ext == ".jinja" {
				originals[path], _ = os.ReadFile(path)
			}
			return nil
		})
	}
	write := func(contentOf func(path string) []byte) {
		for path := range originals {
			content := contentOf(path)
			if r.is("disturbance", "folder") {
				mustSucceed(r.t, os.Remove(path))
			}
			// Without truncation, since a rank may be reading the file.
			f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o666)
			mustSucceed(r.t, err)
			_, err = f.Write(content)
			mustSucceed(r.t, err)
			mustSucceed(r.t, f.Close())
		}
	}
	write(r.otherContent)
	return func() { write(func(path string) []byte { return originals[path] }) }
}

// otherContent returns a valid file of the same size, with other weights, numbers or roles.
func (r *tinyJob) otherContent(path string) []byte {
	content, err := os.ReadFile(path)
	mustSucceed(r.t, err)
	if filepath.Ext(path) != ".safetensors" {
		changes := strings.NewReplacer("0.5", "0.4", "assistant", "Assistant", "pad_token", "unk_token", "1e-06", "2e-06")
		return []byte(changes.Replace(string(content)))
	}
	f, err := safetensors.Open(path)
	mustSucceed(r.t, err)
	defer f.Close()
	for _, name := range f.Names() {
		t, _ := f.Tensor(name)
		content[t.Offset+t.DType.Size()-1] ^= 0x80 // the sign of its first value
	}
	return content
}

// compareExports compares all files but the cards, which have the run's name and times.
func (r *tinyJob) compareExports() {
	adapter, _ := fs.Glob(os.DirFS(r.dir+"/runs/job"), "adapter/*")
	model, _ := fs.Glob(os.DirFS(r.dir+"/runs/job"), "model/*")
	for _, name := range append(adapter, model...) {
		want, _ := os.ReadFile(r.dir + "/runs/job/" + name)
		got, err := os.ReadFile(r.dir + "/runs/disturbed/" + name)
		if filepath.Base(name) != "README.md" && !bytes.Equal(got, want) {
			r.t.Errorf("the disturbed run has another %s (%v)", name, err)
		}
	}
}
