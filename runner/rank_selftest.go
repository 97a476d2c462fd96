package runner

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/backend/selftest"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
)

// Sizes of the self-test's collectives. NCCL sends small messages with other protocols than
// those of training; the simulator has only one.
const (
	selfTestBytes    = 8 << 20
	selfTestSimBytes = 8 << 10
)

// maxMismatches limits the mismatches in run.json.
const maxMismatches = 16

// selfTest checks the GPUs and their communicators, and records the result. It is collective,
// and a mismatch on any rank ends the run.
func (r *registeredRank) selfTest(plan *fsdp.Plan) error {
	if r.choice.GPUs == nil {
		return nil
	}
	if !r.cfg.Scaling.SelfTest {
		r.rec.SelfTest = &record.SelfTest{Result: "off"}
		return nil
	}
	began, dev := time.Now(), r.backend.Device
	gpu := r.choice.GPUs.Report.Devices[r.backend.Ordinal()]
	where := fmt.Sprintf("rank %d, GPU %d (%s)", r.start.Rank, gpu.Ordinal, gpu.Name)
	if r.start.Hosts[r.start.Rank] != "" { // a rank inside the launcher has no address
		where += " of " + r.nodeName()
	}

	// gpu-check runs these parts on the first visible GPU.
	command := fmt.Sprintf("CUDA_VISIBLE_DEVICES=%s gofsdp gpu-check --parts kernels,gemm,engine", gpu.UUID)
	operations, err := selftest.Operations(dev, plan)
	if err != nil {
		return fmt.Errorf("GPU self-test on %s: %w", where, err)
	}
	failures, err := r.gatherMismatches("self-test operations", operations, where, command)
	if err != nil {
		return err
	}

	var collectives selftest.Result
	if len(failures) == 0 && r.start.World > 1 {
		size, command := int64(selfTestBytes), "gofsdp gpu-check --parts nccl"
		if r.choice.Kind == backend.Sim {
			size = selfTestSimBytes
		}
		if collectives, err = selftest.Collectives(dev, plan, plan.Mesh.Comms(r.backend.Comms), size); err != nil {
			return fmt.Errorf("GPU self-test on %s: %w", where, err)
		}
		if failures, err = r.gatherMismatches("self-test collectives", collectives, where, command); err != nil {
			return err
		}
	}

	r.rec.SelfTest = &record.SelfTest{
		Result: "passed", Operations: operations.Checks, Collectives: collectives.Checks,
		Seconds: time.Since(began).Seconds(), Untested: operations.Untested,
	}
	if len(failures) == 0 {
		return r.send(event{Record: &r.rec})
	}
	return r.failSelfTest(failures)
}

// selfTestFailure is a mismatch, with the command that examines it further.
type selfTestFailure struct {
	Rank              int
	Mismatch, Command string
}

// gatherMismatches returns the mismatches of all ranks, in rank order.
func (r *rank) gatherMismatches(key string, result selftest.Result, where, command string) (all []selfTestFailure, _ error) {
	var mine []selfTestFailure
	for _, m := range result.Mismatches[:min(len(result.Mismatches), maxMismatches)] {
		mine = append(mine, selfTestFailure{r.start.Rank, fmt.Sprintf("%s failed on %s: %s", m.Operation, where, m.Detail), command})
	}
	byRank, err := r.allGather(key, mine)
	for _, failures := range byRank {
		all = append(all, failures...)
	}
	return all, err
}

// failSelfTest records the failures and returns the run's error. Its exit code is 1, because a
// restart would get the same GPUs.
func (r *rank) failSelfTest(failures []selfTestFailure) error {
	r.rec.SelfTest.Result = "failed"
	for _, f := range failures[:min(len(failures), maxMismatches)] {
		r.rec.SelfTest.Mismatches = append(r.rec.SelfTest.Mismatches, f.Mismatch)
	}
	if err := r.send(event{Record: &r.rec}); err != nil {
		return err
	}
	if _, err := r.allGather("self-test recorded", true); err != nil { // no rank ends the run before that
		return err
	}
	first := failures[0]
	if first.Rank != r.start.Rank { // the launcher names the rank that fails first
		ended := r.session.Context()
		<-ended.Done()
		return context.Cause(ended)
	}
	return exit.WithCause(fmt.Errorf("GPU self-test (%s): %s; %s, or set scaling.self_test: false to train anyway",
		text.Count(len(failures), "failed check"), first.Mismatch, selfTestAdvice(first.Command)), exit.CauseSelfTest)
}

// selfTestAdvice says how to examine this rank's GPU. A pod is usually deleted with its job,
// so that nobody could run localCommand there.
func selfTestAdvice(localCommand string) string {
	const onCluster = "run gofsdp deploy gpu-check with this job's namespace, image and instance type for an archive to attach to a bug report"
	switch node := os.Getenv(provenance.NodeVariable); {
	case node != "":
		return fmt.Sprintf("%s (--worker-node-selector kubernetes.io/hostname=%s selects that node)", onCluster, node)
	case os.Getenv("KUBERNETES_SERVICE_HOST") != "": // a cluster that gofsdp did not render
		return fmt.Sprintf("%s, or %s in that pod", onCluster, localCommand)
	}
	return fmt.Sprintf("run %s on that node", localCommand)
}
