package deploy

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

const gofsdpMain = "github.com/gofsdp/gofsdp/cmd/gofsdp"

// fakePod has processes that log SIGUSR1, and a directory that lists only them, as /proc would.
type fakePod struct {
	*testing.T
	dir string
}

func (p fakePod) must(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

func (p fakePod) write(name, content string) string {
	path := filepath.Join(p.dir, name)
	p.must(os.MkdirAll(filepath.Dir(path), 0o777))
	p.must(os.WriteFile(path, []byte(content), 0o777))
	return path
}

// start runs "name command" with one environment variable. The program is bash, with the
// build information of a Go program appended.
func (p fakePod) start(name, mainPackage, command, variable string) {
	bash, err := os.ReadFile("/bin/bash")
	p.must(err)
	binary := p.write(filepath.Join("programs", name), string(bash)+(&debug.BuildInfo{Path: mainPackage}).String())
	p.write(command, `trap 'echo "$NAME signaled" >>log; /bin/sleep 0.2; echo "$NAME saved" >>log; exit' USR1; echo ready; while read -t 0.05 || (($? > 128)); do :; done`)
	process := exec.Command(binary, command)
	process.Dir, process.Env = p.dir, []string{variable, "NAME=" + name}
	stdin, err := process.StdinPipe()
	p.must(err)
	stdout, err := process.StdoutPipe()
	p.must(err)
	p.must(process.Start())
	p.Cleanup(func() { stdin.Close(); process.Wait() }) // until then, an exited process is a zombie
	_, err = bufio.NewReader(stdout).ReadString('\n')
	p.must(err)
	p.must(os.Remove(binary)) // as Ray removes a job's working directory
	pid := fmt.Sprint(process.Process.Pid)
	p.must(os.Symlink("/proc/"+pid, filepath.Join(p.dir, "proc", pid)))
}

// stop runs the hook and returns the log, of which the last line is that of the ray command.
func (p fakePod) stop() []string {
	log := filepath.Join(p.dir, "log")
	p.write("bin/ray", fmt.Sprintf("#!/bin/sh\necho ray \"$@\" >>'%s'\n", log))
	p.write("bin/sleep", "#!/bin/sh\nexec /bin/sleep 0.01\n")
	hook := exec.CommandContext(p.Context(), "/bin/bash", "-c", preStopScript, "preStop", filepath.Join(p.dir, "proc"))
	hook.Env = []string{"PATH=" + filepath.Join(p.dir, "bin") + ":" + os.Getenv("PATH")}
	if output, err := hook.CombinedOutput(); err != nil {
		p.Fatalf("%v: %s", err, output)
	}
	content, err := os.ReadFile(log)
	p.must(err)
	lines := strings.Split(strings.TrimSpace(string(content)), "\n")
	slices.Sort(lines[:len(lines)-1])
	return lines
}

func TestPreStopSignalsOnlyGofsdpAndWaits(t *testing.T) {
	const inRay = "RAY_JOB_CONFIG_JSON_ENV_VAR={}"
	p := fakePod{t, t.TempDir()}
	p.write("proc/99999999/vanished", "")
	p.start("gofsdp", "example.com/other", "agent", inRay)
	p.start("plugin", gofsdpMain+"-plugin", "launch", inRay)
	p.start("rank", gofsdpMain, "rank", inRay)
	p.start("manual agent", gofsdpMain, "agent", "NOTE="+inRay)
	if got := p.stop(); !slices.Equal(got, []string{"ray stop"}) {
		t.Fatalf("without gofsdp jobs: %q", got)
	}

	p.write("log", "")
	p.start("agent", gofsdpMain, "agent", inRay)
	p.start("launcher", gofsdpMain, "launch", inRay)
	if got, want := p.stop(), []string{"agent saved", "agent signaled", "launcher saved", "launcher signaled", "ray stop"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
