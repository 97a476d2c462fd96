//go:build cgo

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

type mockCard struct {
	name                   string
	major, minor, sms, mib int32
}

var (
	mockA100    = mockCard{"NVIDIA A100-SXM4-80GB", 8, 0, 108, 81920}
	mockH100    = mockCard{"NVIDIA H100 80GB HBM3", 9, 0, 132, 81559}
	mockH100NVL = mockCard{"NVIDIA H100 NVL", 9, 0, 132, 95830}
	mock4090    = mockCard{"NVIDIA GeForce RTX 4090", 8, 9, 128, 24564}
	mock5090    = mockCard{"NVIDIA GeForce RTX 5090", 12, 0, 170, 32607}
)

// mockMachine has mock libraries that gofsdp must find by itself. Its directory is also the user's home.
// LD_LIBRARY_PATH has its directories first and second.
type mockMachine struct {
	manualReader
	environment []string
	wrapper     []string // the command that starts gofsdp, if any
}

// torchSite is where the active Python environment has its packages.
const torchSite = "venv/lib/python3.12/site-packages"

// machineVariable matches the settings of the real machine that would change a mock one.
var machineVariable = regexp.MustCompile(`^(GOFSDP_LIB|CUDA_|NCCL_|CONDA_|SLURM_|KUBERNETES_|PYTHONPATH=)`)

// lazyConnections lets a run start whatever the size of the real /dev/shm.
const lazyConnections = "NCCL_RUNTIME_CONNECT=1"

// newMockMachine has a driver for CUDA 12.8, and no other library.
func newMockMachine(t *testing.T, count int32, card mockCard) *mockMachine {
	if _, err := os.Stat("/usr/local/cuda"); err == nil {
		t.Skip("the search would find this machine's own libraries")
	}
	dir := t.TempDir()
	m := &mockMachine{t: t, dir: dir}
	m.environment = append(slices.DeleteFunc(os.Environ(), machineVariable.MatchString), lazyConnections)
	m.environment = append(m.environment, "HOME="+dir, "VIRTUAL_ENV="+dir+"/venv", "LD_LIBRARY_PATH="+dir+"/first:"+dir+"/second")
	program, err := exec.LookPath("gofsdp")
	mustSucceed(t, err)
	m.environment = append(m.environment, "PATH="+filepath.Dir(program)+":/usr/bin:/bin") // the search follows any Python in it
	compileMock(t, dir+"/first/libcuda.so.1", "driver/driver.c", fmt.Sprintf("-DNAME=%q", card.name),
		fmt.Sprint("-DMINOR=", card.minor), fmt.Sprint("-DSMS=", card.sms), fmt.Sprint("-DMIB=", card.mib), fmt.Sprint("-DFREE_MIB=", card.mib))
	m.write("first/libcuda.so.1.control", string(driverControl{12080, 0, count, card.major}.file()))
	return m
}

func (m *mockMachine) addNCCL(dir string, version int, toolkit string) {
	compileMock(m.t, filepath.Join(m.dir, dir, "libnccl.so.2"), "libraries/version.c",
		fmt.Sprint("-DNCCL=", version), fmt.Sprintf("-DTOOLKIT=%q", toolkit), "-DCOMPLETE", "-Wl,-soname,libnccl.so.2")
}

func (m *mockMachine) addBLAS(dir string, major, minor int) {
	for _, name := range []string{"cublas", "cublasLt"} {
		soname := fmt.Sprintf("lib%s.so.%d", name, major)
		compileMock(m.t, filepath.Join(m.dir, dir, soname), "libraries/version.c", "-DPROPERTY="+name+"GetProperty",
			fmt.Sprint("-DMAJOR=", major), fmt.Sprint("-DMINOR=", minor), "-DCOMPLETE", "-Wl,-soname,"+soname)
	}
}

func (m *mockMachine) withLibraries() *mockMachine {
	m.addBLAS(torchSite+"/nvidia/cublas/lib", 12, 8)
	m.addNCCL(torchSite+"/nvidia/nccl/lib", 22907, "12.9")
	return m
}

// expect runs a command line, and returns its output. That must match each pattern, or not if it starts with "!".
func (m *mockMachine) expect(code int, line string, patterns ...string) string {
	m.t.Helper()
	words := append(m.wrapper, strings.Fields("gofsdp "+line)...)
	command := exec.Command(words[0], words[1:]...)
	command.Dir = m.dir
	command.Env = m.environment
	out, err := command.CombinedOutput()
	if command.ProcessState.ExitCode() != code {
		m.t.Fatalf("%s: %v, want exit code %d:\n%s", line, err, code, out)
	}
	for _, pattern := range patterns {
		expression, negated := strings.CutPrefix(pattern, "!")
		if regexp.MustCompile("(?m)"+expression).Match(out) == negated {
			m.t.Errorf("%s: want %s in:\n%s", line, pattern, out)
		}
	}
	return string(out)
}

// initCommand writes a model and rows, and returns the command that writes their run.yaml.
func (m *mockMachine) initCommand() string {
	mustSucceed(m.t, hubmodel.WriteForGPU(m.dir+"/model", "qwen2"))
	m.write("rows.jsonl", manualRows(`{"prompt": "What follows N?", "completion": "1N"}`))
	return "init run.yaml --force --model ./model --data rows.jsonl"
}

// installTarget returns the directory of the pip command in out, which must be on one line.
func (m *mockMachine) installTarget(out, wheel string) string {
	match := regexp.MustCompile(`pip install -U --target ~/(\S+) ` + wheel + `==[\d.]+\)`).FindStringSubmatch(out)
	if match == nil {
		m.t.Fatalf("no command installs %s:\n%s", wheel, out)
	}
	return match[1]
}

func TestLibrarySearchSkipsOldNCCL(t *testing.T) {
	testtier.Long(t)
	m := newMockMachine(t, 2, mockA100)
	m.addBLAS(torchSite+"/nvidia/cublas/lib", 12, 4)
	m.addNCCL(torchSite+"/nvidia/nccl/lib", 22105, "12.4")
	m.addNCCL("first", 22605, "12.4")
	const old = `is NCCL 2\.21\.5, which is not supported.*pip install`
	m.expect(1, "doctor --gpus 2", old)
	m.expect(0, m.initCommand(), "before --ranks 2 can work.*"+old, "train run.yaml --ranks 1 --set scaling.device=cuda ")
	m.expect(0, "plan run.yaml --ranks 2", "cannot start on this machine's GPUs.*"+old)
	m.expect(2, "train run.yaml --ranks 2 --set scaling.device=cuda", old)
	m.expect(0, "train run.yaml --ranks 2 --set train.steps=1", "computing on the CPU.*"+old)

	m.addNCCL("second", 22907, "12.9")
	m.expect(0, "doctor --gpus 2", `ok +NCCL +2\.29\.7`)
	m.expect(0, m.initCommand(), "train run.yaml --ranks 2 --set scaling.device=cuda ")
	m.environment = append(m.environment, "GOFSDP_LIBNCCL=first/libnccl.so.2")
	m.expect(1, "doctor --gpus 2", `is NCCL 2\.26\.5.*unset GOFSDP_LIBNCCL`)
}

func TestLibrarySearchSkipsBuildsForNewerDriver(t *testing.T) {
	testtier.Long(t)
	m := newMockMachine(t, 2, mock4090)
	m.addBLAS(torchSite+"/nvidia/cu13/lib", 13, 1)
	m.addNCCL(torchSite+"/nvidia/nccl/lib", 22907, "13.2")
	const newer = `.* is built for CUDA 13, but the driver supports only CUDA 12\.8`
	m.expect(1, "doctor --gpus 2", "libcublas"+newer, "libnccl"+newer)
	m.expect(0, m.initCommand(), "GPUs are unusable"+newer, "train run.yaml --set scaling.device=cpu ")
	m.expect(2, "train run.yaml --set scaling.device=cuda", newer)

	report := m.expect(0, "doctor")
	m.addBLAS(m.installTarget(report, "nvidia-cublas-cu12")+"/nvidia/cublas/lib", 12, 8)
	m.addNCCL(m.installTarget(report, "nvidia-nccl-cu12")+"/nvidia/nccl/lib", 22907, "12.9")
	m.expect(0, "doctor --gpus 2")
}

func TestLibrarySearchSkipsCuBLASOlderThanGPU(t *testing.T) {
	testtier.Long(t)
	m := newMockMachine(t, 1, mock5090)
	m.addBLAS(torchSite+"/nvidia/cublas/lib", 12, 4)
	const old = `is cuBLAS 12\.4\.2, which does not support the NVIDIA GeForce RTX 5090`
	m.expect(1, "doctor --gpus 1", old)
	m.expect(2, "train quickstart --set scaling.device=cuda", old)
	m.addBLAS("second", 12, 8)
	m.expect(0, "doctor --gpus 1", `ok +cuBLASLt +12\.8`, `ok +cuBLAS +12\.8`)
}

func TestIdleGPUsAreOfferedFirst(t *testing.T) {
	testtier.Long(t)
	m := newMockMachine(t, 8, mockH100).withLibraries()
	m.expect(0, m.initCommand(), `train run.yaml --ranks 8 --set scaling.device=cuda  # on 8 × NVIDIA H100 80GB HBM3$`)
	const idle = "the run leaves 7 of this machine's 8 GPUs idle; use --ranks 8"
	m.expect(0, "plan run.yaml", idle)
	m.expect(0, "plan run.yaml --ranks 8", "!idle")
	m.expect(0, "plan run.yaml --hardware geforce-rtx-4090", `available \(geforce-rtx-4090\)`, "!idle|deploy run|cold start")
	m.expect(0, m.initCommand()+" --set train.batch=12", "--ranks 6 ", "does not divide among this machine's 8 GPUs")
	m.expect(0, m.initCommand()+" --set scaling.num_workers=16 --set scaling.nodes=2", "--ranks 8 --nodes 1 ")
	m.expect(0, m.initCommand()+" --set scaling.device=cpu", "train run.yaml  +# on this machine$")

	m.write("large.yaml", "{model: qwen3-8b, data: {path: [random], sequence_length: 512}, train: {steps: 1, batch: 8, precision: bf16}, scaling: {sharding: {offload: none}}}")
	m.expect(2, "plan large.yaml", `would fit, in .* per GPU: --ranks 8\nLoRA`, "it fits with --ranks 8$")
	m.expect(0, "plan large.yaml --ranks 8", "^Fits")
	m.expect(2, "train large.yaml", "^gofsdp: "+idle+`\. On 1 GPU, each rank needs`)
}

func TestUnlistedGPUIsPricedAsNearest(t *testing.T) {
	testtier.Long(t)
	m := newMockMachine(t, 4, mockH100NVL).withLibraries()
	m.expect(0, "plan quickstart --ranks 4 --set scaling.device=cuda", `h100-80gb-hbm3 \(the nearest to NVIDIA H100 NVL\)`)
}

func TestSmallShmIsRejectedBeforeDataIsRead(t *testing.T) {
	testtier.Long(t)
	if exec.Command("unshare", "--mount", "true").Run() != nil {
		t.Skip("a mount namespace needs root")
	}
	m := newMockMachine(t, 2, mockH100).withLibraries()
	m.wrapper = []string{"unshare", "--mount", "sh", "-c", `mount -t tmpfs -o size=64m shm /dev/shm && exec "$@"`, "sh"}
	m.environment = slices.DeleteFunc(m.environment, func(v string) bool { return v == lazyConnections })
	const small = "NCCL needs at least 131 MiB for 2 GPUs.*docker run --shm-size=8g"
	m.expect(1, "doctor --gpus 2", small)
	m.expect(0, "doctor --gpus 1")
	m.expect(0, m.initCommand(), small)
	m.write("rows.jsonl", "not JSON")
	m.expect(2, "train run.yaml --ranks 2", small, "!rows.jsonl")
	m.environment = append(m.environment, lazyConnections)
	m.expect(0, "doctor --gpus 2")
	m.expect(2, "train run.yaml --ranks 2", "!"+small, "rows.jsonl")
}
