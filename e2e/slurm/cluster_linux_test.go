package slurm

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/testutil/testcluster"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// slurmConf describes a node that is large enough for the guide's script. Its GPUs are empty files, and it uses no
// cgroups, which are the host's. A requeued job waits for cred_expire. KillWait allows for a busy machine.
const slurmConf = `ClusterName=test
SlurmctldHost=node
SlurmUser=root
AuthInfo=cred_expire=15
StateSaveLocation=/tmp/state
SlurmdSpoolDir=/tmp/spool
SlurmctldLogFile=/root/slurmctld.log
SlurmdLogFile=/root/slurmd.log
SlurmdParameters=config_overrides
SchedulerParameters=sched_interval=1
SelectType=select/cons_tres
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=none
MailProg=/bin/true
KillWait=300
GresTypes=gpu
NodeName=node CPUs=16 RealMemory=262144 Gres=gpu:2
PartitionName=all Nodes=node Default=YES State=UP
`

const startDaemons = `mkdir -p /run/munge /tmp/state /tmp/spool
	ln -s /run /var/run
	touch /tmp/gpu0 /tmp/gpu1
	mungekey --keyfile=/tmp/munge.key
	munged --force --key-file=/tmp/munge.key --log-file=/root/munged.log --seed-file=/tmp/munge.seed
	slurmctld
	slurmd`

// cluster is a node with Slurm's daemons. Its home directory has the guide's script as train.sbatch.
type cluster struct {
	*testing.T
	node *testcluster.Node
}

func newCluster(t *testing.T) cluster {
	testtier.Full(t)
	program := os.Getenv("GOFSDP_SLURM_PROGRAM")
	if program == "" {
		t.Skip("needs Slurm: run make e2e-slurm")
	}
	node, err := testcluster.New(t).AddNode("node", testcluster.NodeOptions{
		Mounts: []testcluster.Mount{{Source: program, Target: "/opt/bin/gofsdp"}, {Source: os.Getenv("GOFSDP_SLURM_MODEL"), Target: "/root/smollm2"}},
		Env:    []string{"PATH=/opt/bin:" + testcluster.SystemPath, "SLURM_CONF=/root/slurm.conf"},
	})
	c := cluster{t, node}
	c.check(err)
	t.Cleanup(func() {
		if t.Failed() {
			logs, _ := node.Command("sh", "-c", "tail -n 30 *.log *.out").CombinedOutput()
			t.Logf("%s", logs)
		}
	})
	guide, err := os.ReadFile("../../docs/guides/gpus.md")
	c.check(err)
	c.write("train.sbatch", regexp.MustCompile("#!/bin/bash\n#SBATCH[^`]*").FindString(string(guide)))
	c.write("slurm.conf", slurmConf)
	c.write("gres.conf", "Name=gpu File=/tmp/gpu[0-1]\n")
	c.write("cgroup.conf", "CgroupPlugin=cgroup/v1\n") // slurmd loads one anyway, and that for v2 needs systemd
	c.run(startDaemons)
	c.await("an idle node", time.Minute, func() bool { return c.run("sinfo --noheader --format=%T") == "idle" })
	return c
}

func (c cluster) check(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c cluster) path(name string) string { return c.node.Path("/root/" + name) }

func (c cluster) write(name, text string) { c.check(os.WriteFile(c.path(name), []byte(text), 0o666)) }

// read returns "" for a file that does not exist yet.
func (c cluster) read(name string) string {
	text, _ := os.ReadFile(c.path(name))
	return string(text)
}

func (c cluster) run(script string) string {
	c.Helper()
	out, err := c.node.Command("bash", "-ec", script).CombinedOutput()
	if err != nil {
		c.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (c cluster) await(what string, timeout time.Duration, done func() bool) {
	c.Helper()
	for began := time.Now(); !done(); time.Sleep(500 * time.Millisecond) {
		if time.Since(began) > timeout {
			c.Fatalf("timed out waiting for %s", what)
		}
	}
}

// hasCompleted fails the test if the job has failed.
func (c cluster) hasCompleted(job string) bool {
	state := c.run("squeue --noheader --states=all --format=%T --jobs=" + job)
	if state == "FAILED" {
		c.Fatalf("job %s failed", job)
	}
	return state == "COMPLETED"
}
