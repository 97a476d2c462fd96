package rayjob

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
	"github.com/gofsdp/gofsdp/internal/cluster/kube"
	"github.com/gofsdp/gofsdp/internal/cluster/results"
	"github.com/gofsdp/gofsdp/internal/cluster/submit"
	"github.com/gofsdp/gofsdp/internal/cluster/upload"
	"github.com/gofsdp/gofsdp/ray"
)

const (
	// partsAnnotation marks a RayJob whose inputs are on its head's disk.
	partsAnnotation = inputsAnnotation + "-in-parts"
	// partsRoot has a directory for each RayJob's large inputs.
	partsRoot = submit.StorageRoot + "-uploads"
	// uploadReportInterval is the least time between two lines of progress.
	uploadReportInterval = 5 * time.Second
)

var errPartsLost = errors.New("the head was replaced during the upload, and lost the parts")

// partsDir returns the directory on the head for the RayJob's large inputs.
func (j *job) partsDir() string {
	return fmt.Sprintf("%s/%.8x", partsRoot, sha256.Sum256([]byte(j.UID)))
}

// sendParts uploads what the head lacks.
func (f *follower) sendParts(ctx context.Context, h *head, m *upload.Manifest) error {
	if err := f.patch(ctx, map[string]string{partsAnnotation: "true"}, nil); err != nil {
		return err
	}
	f.printf("uploading %s of inputs to %s in %s", text.Bytes(upload.Size(m.Files)), h.pod, text.Count(len(m.Parts), "part"))
	server, _, err := f.runServer(ctx, h, f.request.Binary, "receive-inputs", "--dir="+m.Dir)
	if errors.Is(err, errServerExited) {
		return fmt.Errorf("starting the upload server on %s: %w\nCheck that the head has free disk space, "+
			"and that the Linux binary (--binary) is of this version of gofsdp", h.pod, err)
	} else if err != nil {
		return fmt.Errorf("starting the upload server on %s: %w", h.pod, err)
	}
	defer server.Close(ctx)
	err = f.sendMissingParts(ctx, server, m)
	if err == nil {
		return nil
	}
	if isPermanent(err) {
		_ = upload.Discard(ctx, server) // removeParts follows, but Ray may be unable to start its job on a full disk
	}
	if errors.Is(err, upload.ErrNoSpace) && f.job.ownsCluster() {
		return fmt.Errorf("uploading the inputs to %s: %w; raise --head-disk", h.pod, err)
	} else if errors.Is(err, upload.ErrNoSpace) {
		return fmt.Errorf("uploading the inputs to %s: %w; free that disk", h.pod, err)
	}
	return fmt.Errorf("uploading the inputs to %s: %w", h.pod, err)
}

// sendMissingParts keeps f.uploadState up to date. Progress postpones the start timeout.
func (f *follower) sendMissingParts(ctx context.Context, server results.Remote, m *upload.Manifest) error {
	transfer, err := m.NewUpload(ctx, server)
	if err != nil {
		return err
	}
	state := &f.uploadState
	if transfer.Stored == 0 && state.stored > 0 {
		// The upload may be what got the head evicted. On a shared cluster, that ends everyone's jobs.
		state.losses++
		if state.losses > 1 || !f.job.ownsCluster() {
			return fmt.Errorf("%w; it may have been evicted for lack of disk (see: kubectl -n %s get events). "+
				"If so, give it more, or put the inputs on S3; otherwise repeat the command", errPartsLost, f.kube.Namespace)
		}
	}
	state.stored = transfer.Stored
	state.maxStored = max(state.maxStored, transfer.Stored)
	var reported time.Time
	return transfer.Send(ctx, func(bytes int64) {
		state.stored = bytes
		if bytes > state.maxStored {
			state.maxStored = bytes
			state.failures = 0
			f.holdTimer = holdTimer{}
			f.extendStartDeadline(ctx, true)
		}
		if progress.Due(reported.Add(uploadReportInterval)) {
			f.printf("uploaded %s of %s", text.Bytes(bytes), text.Bytes(upload.Size(m.Files)))
			reported = time.Now()
		}
	})
}

// checkHeadLimit rejects inputs of this size if they would get a shared cluster's head evicted. It holds them
// twice: in parts, and unpacked. warn, unless it is nil, gets a warning if they take over half of the limit.
func (s *session) checkHeadLimit(ctx context.Context, j *job, bytes int64, warn io.Writer) error {
	name := j.Spec.ClusterSelector[clusterLabel]
	var c cluster
	if name == "" || s.kube.Get(ctx, kube.RayClusters, name, &c) != nil { // the upload server still checks the free space
		return nil
	}
	limit, source := diskLimit(c.Spec.HeadGroupSpec.Template.Spec, partsRoot)
	need := 2 * bytes
	if limit == 0 || need <= limit/2 {
		return nil
	}
	problem := fmt.Sprintf("the head of %s would hold two copies, %s in all, and is evicted above its %s of %s",
		name, text.Bytes(need), source, text.Bytes(limit))
	if need >= limit {
		return fmt.Errorf("%w: %s; raise that limit", upload.ErrNoSpace, problem)
	}
	if warn != nil {
		fmt.Fprintf(warn, "warning: the inputs are large: %s, which also counts logs and other jobs' files\n", problem)
	}
	return nil
}

// diskLimit returns the tightest limit on what a pod's first container writes to dir, and its name. It is 0 if there is none.
func diskLimit(pod corev1.PodSpec, dir string) (limit int64, source string) {
	if len(pod.Containers) == 0 {
		return 0, ""
	}
	for _, container := range pod.Containers { // the kubelet compares the pod's usage with their sum
		limit += container.Resources.Limits.StorageEphemeral().Value()
	}
	source = "ephemeral-storage limit"
	var mount corev1.VolumeMount
	for _, m := range pod.Containers[0].VolumeMounts {
		if strings.HasPrefix(dir+"/", strings.TrimSuffix(m.MountPath, "/")+"/") && len(m.MountPath) > len(mount.MountPath) {
			mount = m
		}
	}
	for _, volume := range pod.Volumes {
		if volume.Name != mount.Name {
			continue
		}
		if volume.EmptyDir == nil {
			return 0, ""
		}
		if volume.EmptyDir.Medium == corev1.StorageMediumMemory {
			limit = 0
		}
		if size := volume.EmptyDir.SizeLimit; size != nil && size.Sign() > 0 && (limit == 0 || size.Value() < limit) {
			return size.Value(), "emptyDir's sizeLimit"
		}
	}
	return limit, source
}

// removeParts frees the head's disk. A launcher does so only after a success.
func (s *session) removeParts(ctx context.Context) {
	if s.job.Annotations[partsAnnotation] == "" {
		return
	}
	h, err := s.connect(ctx)
	if err == nil {
		id := fmt.Sprintf("gofsdp-cleanup-%.8s", strings.ToLower(rand.Text()))
		err = h.dashboard.Submit(ctx, ray.JobSpec{ID: id, Entrypoint: text.ShellJoin("rm", "-rf", s.job.partsDir())})
	}
	if err != nil && !errors.Is(err, errNoCluster) && !thirdparty.RayJobExists(err) {
		s.printf("warning: the uploaded inputs may remain in %s on the head: %v", s.job.partsDir(), err)
	}
}
