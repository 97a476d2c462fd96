package recipe

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
)

const gpusFlag = "--recipe-gpus"

// gpus returns the number of processes that the recipe runs, and where that is from. It never counts this machine's GPUs.
func (r *Recipe) gpus() (n int, source string) {
	if r.options.GPUs > 0 {
		return r.options.GPUs, gpusFlag
	}
	if n, source = r.launchedProcesses(); n > 0 {
		return n, source
	}
	r.fail(gpusFlag, "the batch depends on the number of GPUs, which the command does not give; add %s N before the --", gpusFlag)
	return 1, gpusFlag
}

// launchedProcesses returns 0 if the command leaves their number to the machine.
func (r *Recipe) launchedProcesses() (n int, source string) {
	flags := r.command.launch
	nodes := cmp.Or(flags["nnodes"], flags["num_nodes"], "1")
	visible := r.getenv("CUDA_VISIBLE_DEVICES")
	switch launcher := r.command.launcher; {
	case flags["num_processes"] != "":
		return product(flags["num_processes"]), "--num_processes"
	case flags["nproc_per_node"] != "":
		return product(flags["nproc_per_node"], nodes), "--nproc_per_node"
	case flags["hostfile"] != "" || strings.Count(flags["include"], "@") >= max(strings.Count(flags["include"], ":"), 1): // a whole host
		return 0, ""
	case flags["include"] != "":
		return strings.Count(flags["include"], ",") + strings.Count(flags["include"], ":"), "--include"
	case flags["num_gpus"] != "":
		return product(flags["num_gpus"], nodes), "--num_gpus"
	case flags["config_file"] != "":
		file, _ := readMapping(flags["config_file"]) // checkDeepSpeed reports an error
		return product(file.fieldText("num_processes")), "num_processes in " + flags["config_file"]
	case launcher == "torchrun":
		return product(nodes), "torchrun's default"
	case launcher == "accelerate":
		return 0, "" // its default file is the machine's
	case launcher == "" && r.trainer != trainerkeys.TRL:
		perNode := r.getenv("NPROC_PER_NODE")
		nodes = cmp.Or(r.getenv("NNODES"), "1")
		if perNode != "" {
			return product(perNode, nodes), "NPROC_PER_NODE"
		} else if r.trainer == trainerkeys.Swift {
			return product(nodes), "ms-swift's default without NPROC_PER_NODE"
		}
	}
	if visible == "" {
		return 0, ""
	}
	devices := strings.FieldsFunc(visible, func(c rune) bool { return c == ',' })
	return len(devices) * product(nodes), "CUDA_VISIBLE_DEVICES"
}

// product returns 0 unless all factors are plausible counts.
func product(factors ...string) int {
	const most = 1 << 16
	p := 1
	for _, factor := range factors {
		n, err := strconv.Atoi(factor)
		if err != nil || n < 1 || n > most {
			return 0
		}
		p *= n
	}
	return p
}
