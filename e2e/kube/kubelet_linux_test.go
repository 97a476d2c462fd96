package kube

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/gofsdp/gofsdp/internal/testutil/testcluster"
)

// kubelet runs all scheduled pods of one namespace, and stands in for cluster DNS. It
// supports what KubeRay's pods use: init containers, a main container with restarts and a
// preStop hook, sidecars that run once, readiness probes and port-forwards. It enforces no
// resource limits.
type kubelet struct {
	t     testing.TB
	api   *controlPlane
	image testcluster.NodeOptions
	// dir holds the volumes, as pods/POD/MOUNTPATH and claims/CLAIM.
	dir string

	mu        sync.Mutex
	sandboxes map[string]*testcluster.Node // by pod name, including deleted pods
}

const (
	coreAPI = "/api/v1/namespaces/" + namespace
	// missingImage cannot be pulled.
	missingImage = "example.test/missing:1"
)

func startKubelet(t testing.TB, api *controlPlane, image testcluster.NodeOptions) *kubelet {
	k := &kubelet{t: t, api: api, image: image, dir: t.TempDir(), sandboxes: map[string]*testcluster.Node{}}
	k.servePortForward()
	var workers sync.WaitGroup
	t.Cleanup(workers.Wait)
	workers.Go(func() {
		stop := map[string]context.CancelFunc{}
		for sleep(t.Context(), 500*time.Millisecond) {
			var pods corev1.PodList
			if api.call("GET", coreAPI+"/pods", nil, &pods) != nil {
				continue
			}
			for _, pod := range pods.Items {
				if pod.Spec.NodeName == "" {
					continue
				}
				id := string(pod.UID) // a new head pod has the name of the old one
				if stop[id] == nil {
					ctx, cancel := context.WithCancel(t.Context())
					stop[id] = cancel
					workers.Go(func() { k.managePod(ctx, pod) })
				}
				if pod.DeletionTimestamp != nil {
					stop[id]()
				}
			}
		}
	})
	return k
}

// sleep reports whether ctx is still live after d.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// managePod runs a pod until ctx ends, and then completes its deletion. A pod that cannot
// run fails the test.
func (k *kubelet) managePod(ctx context.Context, pod corev1.Pod) {
	err := k.runPod(ctx, pod)
	if ctx.Err() == nil {
		k.t.Errorf("pod %s exited: %v", pod.Name, err)
		<-ctx.Done()
	}
	os.RemoveAll(filepath.Join(k.dir, "pods", pod.Name))
	k.api.call("DELETE", coreAPI+"/pods/"+pod.Name+"?gracePeriodSeconds=0", nil, nil)
}

func (k *kubelet) setStatus(pod corev1.Pod, status corev1.PodStatus) error {
	return k.api.call("PATCH", coreAPI+"/pods/"+pod.Name+"/status", map[string]any{"status": status}, nil)
}

// runPod returns when the pod's main container has exited for the last time.
func (k *kubelet) runPod(ctx context.Context, pod corev1.Pod) error {
	log, err := os.Create(filepath.Join(k.api.logDir, pod.Name))
	if err != nil {
		return err
	}
	defer log.Close()
	main := pod.Spec.Containers[0]
	if main.Image == missingImage {
		failed := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ErrImagePull", Message: main.Image + ": not found"}}
		k.setStatus(pod, corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{Name: main.Name, State: failed}}})
		<-ctx.Done()
		return nil
	}
	environments := map[string]environment{}
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for start := time.Now(); ; { // a Secret may come after its pod
			if environments[c.Name], err = k.environment(pod, c); err == nil {
				break
			}
			if time.Since(start) > time.Minute || !sleep(ctx, time.Second) {
				return err
			}
		}
	}
	node, err := k.createSandbox(pod)
	if err != nil {
		return err
	}
	defer node.Kill()
	command := func(c corev1.Container, argv ...[]string) *exec.Cmd {
		cmd := environments[c.Name].command(node, slices.Concat(argv...))
		cmd.Stdout, cmd.Stderr = log, log
		return cmd
	}
	defer context.AfterFunc(ctx, func() {
		if k.t.Context().Err() == nil && main.Lifecycle != nil && main.Lifecycle.PreStop != nil {
			grace := time.AfterFunc(time.Duration(*pod.Spec.TerminationGracePeriodSeconds)*time.Second, node.Kill)
			defer grace.Stop()
			command(main, main.Lifecycle.PreStop.Exec.Command).Run()
		}
		node.Kill()
	})()
	if err := k.publishServices(pod, node.IP); err != nil {
		return err
	}
	for _, c := range pod.Spec.InitContainers {
		if err := command(c, c.Command, c.Args).Run(); err != nil {
			return fmt.Errorf("init container %s: %w", c.Name, err)
		}
	}
	running, exited := context.WithCancelCause(context.Background())
	go func() {
		// The raylet aborts unless its Python agents start within a hard-coded 15 s, so a
		// pod has a high priority until it is ready.
		priority := []string{"nice", "-n", "-12"}
		exited(k.runWithRestarts(ctx, node, func() error { return command(main, priority, main.Command, main.Args).Run() }))
	}()
	for _, c := range pod.Spec.Containers[1:] {
		go func() {
			cmd := command(c, c.Command, c.Args)
			cmd.Run()
			if ctx.Err() == nil && len(node.Processes()) > 0 {
				ended := corev1.ContainerState{
					Terminated: &corev1.ContainerStateTerminated{ExitCode: int32(cmd.ProcessState.ExitCode()), FinishedAt: metav1.Now()},
				}
				k.setStatus(pod, corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{Name: c.Name, State: ended}}})
			}
		}()
	}
	probe := main.ReadinessProbe.Exec
	if get := main.ReadinessProbe.HTTPGet; get != nil { // KubeRay 1.6 and later
		probe = &corev1.ExecAction{Command: []string{
			"wget", "-q", "-T", "10", "-t", "1", "-O", "/dev/null",
			fmt.Sprintf("http://%s:%s/%s", node.IP, &get.Port, strings.TrimPrefix(get.Path, "/")),
		}}
	}
	ready := corev1.PodStatus{
		Phase: corev1.PodRunning, PodIP: node.IP,
		Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
	}
	for sleep(running, time.Second) {
		if command(main, probe.Command).Run() == nil && k.setStatus(pod, ready) == nil {
			// The pod's /proc lists only its own threads. One may exit meanwhile.
			_ = node.Command("sh", "-c", `renice -n -2 -p $(ls /proc/[0-9]*/task | grep -x '[0-9][0-9]*')`).Run()
			<-running.Done()
		}
	}
	return context.Cause(running)
}

// runWithRestarts restarts a container that exits, as Ray can when it starts under load.
func (k *kubelet) runWithRestarts(ctx context.Context, node *testcluster.Node, run func() error) error {
	const maxRestarts = 10
	sandbox := map[int]bool{}
	for _, p := range node.Processes() {
		sandbox[p.PID] = true
	}
	for restarts := 0; ; restarts++ {
		err := run()
		if restarts == maxRestarts || !sleep(ctx, 5*time.Second) {
			return err
		}
		k.t.Logf("restarting the container of pod %s: %v", node.Name, err)
		for _, p := range node.Processes() {
			if !sandbox[p.PID] {
				node.Signal(p.PID, syscall.SIGKILL)
			}
		}
	}
}

// createSandbox creates a pod's namespaces and mounts its volumes.
func (k *kubelet) createSandbox(pod corev1.Pod) (*testcluster.Node, error) {
	options := testcluster.NodeOptions{Mounts: slices.Clone(k.image.Mounts), Env: k.image.Env}
	var tmpfs [][]string
	for _, m := range pod.Spec.Containers[0].VolumeMounts {
		v := pod.Spec.Volumes[slices.IndexFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == m.Name })]
		source := filepath.Join(k.dir, "pods", pod.Name, m.MountPath)
		switch {
		case v.Projected != nil: // the service account's token, which Ray does not use
			continue
		case v.PersistentVolumeClaim != nil:
			source = filepath.Join(k.dir, "claims", v.PersistentVolumeClaim.ClaimName)
		case v.EmptyDir == nil:
			return nil, fmt.Errorf("volume %s has an unsupported type", v.Name)
		case v.EmptyDir.Medium == corev1.StorageMediumMemory:
			tmpfs = append(tmpfs, []string{"-t", "tmpfs", "-o", fmt.Sprint("size=", v.EmptyDir.SizeLimit.Value()), "tmpfs", m.MountPath})
		}
		if err := os.MkdirAll(source, 0o755); err != nil {
			return nil, err
		}
		options.Mounts = append(options.Mounts, testcluster.Mount{Source: source, Target: m.MountPath, Writable: !m.ReadOnly})
	}
	node, err := k.api.network.AddNode(pod.Name, options)
	if err != nil {
		return nil, err
	}
	for _, args := range tmpfs {
		if out, err := node.Command("mount", args...).CombinedOutput(); err != nil {
			return nil, fmt.Errorf("mount %v: %w: %s", args, err, out)
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.sandboxes[pod.Name] = node
	return node, nil
}

// publishServices makes the names of the services that select a pod resolve to it.
// KubeRay creates its services before their pods.
func (k *kubelet) publishServices(pod corev1.Pod, ip string) error {
	var services corev1.ServiceList
	if err := k.api.call("GET", coreAPI+"/services", nil, &services); err != nil {
		return err
	}
	names := []string{pod.Name}
	for _, s := range services.Items {
		selected := true
		for key, value := range s.Spec.Selector {
			selected = selected && pod.Labels[key] == value
		}
		if selected {
			names = append(names, s.Name+"."+namespace+".svc.cluster.local")
		}
	}
	return k.api.network.AddHost(ip, names...)
}

// processes returns the command lines of all processes in pods whose name has a prefix.
func (k *kubelet) processes(prefix string) []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	var list []string
	for name, node := range k.sandboxes {
		if strings.HasPrefix(name, prefix) {
			for _, p := range node.Processes() {
				list = append(list, strings.Join(p.Args, " "))
			}
		}
	}
	return list
}

// find returns a pod that runs a gofsdp subcommand, and the process's ID there.
func (k *kubelet) find(t testing.TB, subcommand string) (*testcluster.Node, int) {
	t.Helper()
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, node := range k.sandboxes {
		for _, p := range node.Processes() {
			if len(p.Args) > 1 && p.Args[1] == subcommand {
				return node, p.PID
			}
		}
	}
	t.Fatalf("no pod runs gofsdp %s", subcommand)
	return nil, 0
}

// environment holds a container's variables.
type environment map[string]string

func (k *kubelet) environment(pod corev1.Pod, c corev1.Container) (environment, error) {
	fields := map[string]string{"metadata.name": pod.Name, "metadata.namespace": pod.Namespace}
	for key, value := range pod.Labels {
		fields["metadata.labels['"+key+"']"] = value
	}
	env := environment{"KUBERNETES_SERVICE_HOST": k.api.node.IP}
	for _, v := range c.Env {
		switch from := v.ValueFrom; {
		case from == nil:
			env[v.Name] = env.expand(v.Value)
		case from.FieldRef != nil:
			env[v.Name] = fields[from.FieldRef.FieldPath]
		case from.SecretKeyRef != nil:
			var secret corev1.Secret
			if err := k.api.call("GET", coreAPI+"/secrets/"+from.SecretKeyRef.Name, nil, &secret); err != nil {
				return nil, err
			}
			if secret.Data[from.SecretKeyRef.Key] == nil {
				return nil, fmt.Errorf("the Secret %s has no key %s", secret.Name, from.SecretKeyRef.Key)
			}
			env[v.Name] = string(secret.Data[from.SecretKeyRef.Key])
		default:
			return nil, fmt.Errorf("variable %s has an unsupported source", v.Name)
		}
	}
	return env, nil
}

var variableReference = regexp.MustCompile(`\$\$|\$\([^)]*\)`)

// expand replaces $(NAME) and $$ as Kubernetes does.
func (e environment) expand(s string) string {
	return variableReference.ReplaceAllStringFunc(s, func(reference string) string {
		if reference == "$$" {
			return "$"
		}
		if value, ok := e[reference[2:len(reference)-1]]; ok {
			return value
		}
		return reference
	})
}

func (e environment) command(node *testcluster.Node, argv []string) *exec.Cmd {
	for i := range argv {
		argv[i] = e.expand(argv[i])
	}
	cmd := node.Command(argv[0], argv[1:]...)
	for name, value := range e {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	return cmd
}
