package rayjob

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"time"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/cluster/kube"
)

const (
	// readerCreator is the creatorAnnotation of a reader.
	readerCreator = "claim reader"
	// readerLifetime is when KubeRay deletes the head of a reader whose client has died.
	readerLifetime = 2 * time.Hour
)

// A reader is a RayJob with only a copy of another job's head pod. It serves a claim when no
// cluster mounts it, holds no results of its own, and needs no permission beyond the Role's.
type reader struct{ *session }

// startReader returns a reader for m's job once its head is ready. The caller closes it,
// also after an error. It is deleted with that job, if that exists.
func (s *session) startReader(ctx context.Context, m *manifest) (reader, error) {
	r := reader{&session{Target: s.Target, kube: s.kube, out: s.out}}
	r.Name = fmt.Sprintf("%.36s-read-%.2x", s.Name, sha256.Sum256([]byte(s.Name)))
	if err := r.removePrevious(ctx); err != nil {
		return r, err
	}
	cluster, err := runtime.DefaultUnstructuredConverter.ToUnstructured(m.job.Spec.RayClusterSpec)
	if err != nil {
		return r, err
	}
	delete(cluster, "workerGroupSpecs")
	limit := int64(readerLifetime.Seconds())
	object := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": rayv1.GroupVersion.String(), "kind": "RayJob",
		"spec": map[string]any{
			"submissionMode": rayv1.HTTPMode, "entrypoint": fmt.Sprint("sleep ", limit), "rayClusterSpec": cluster,
			"activeDeadlineSeconds": limit, "shutdownAfterJobFinishes": true,
		},
	}}
	object.SetName(r.Name)
	object.SetAnnotations(map[string]string{creatorAnnotation: readerCreator})
	if m.job.UID != "" {
		object.SetOwnerReferences([]metav1.OwnerReference{m.job.asOwner()})
	}
	s.printf("starting a head pod without workers to read the claim %s (RayJob %s)", m.job.location().claim, r.Name)
	if err := s.createRayJob(ctx, object); err != nil && kube.StatusCode(err) != http.StatusConflict {
		return r, fmt.Errorf("creating the RayJob %s: %w", r.Name, s.explain(ctx, err))
	}
	if err := r.refresh(context.WithoutCancel(ctx)); err != nil {
		return r, s.explain(ctx, err)
	}
	own := &manifest{}
	for _, policy := range m.policies { // they select the pod by its label, which is unchanged
		own.policies = append(own.policies, policy.DeepCopy())
		own.policies[len(own.policies)-1].SetName(r.Name)
	}
	if err := r.createDependents(ctx, own); err != nil {
		return r, err
	}
	return r, r.await(ctx, func() ([]string, error) {
		if r.job.ended() {
			return nil, exit.WithCode(fmt.Errorf("%v did not start: %s", r.job, r.job.Status.Message), exit.Lost)
		}
		return r.pending(ctx), nil
	})
}

// removePrevious deletes the reader that a killed client has left, and waits for its name.
func (r reader) removePrevious(ctx context.Context) error {
	switch err := r.refresh(ctx); {
	case kube.StatusCode(err) == http.StatusNotFound:
		return nil
	case err != nil:
		return r.explain(ctx, err)
	}
	defer func() { r.job, r.deleted = nil, false }()
	if r.job.Annotations[creatorAnnotation] != readerCreator {
		return exit.User(errors.New(r.job.String() + " has the name that is needed to read the claim; delete it, or pass another --name"))
	}
	err := r.await(ctx, func() ([]string, error) {
		return []string{"for KubeRay to delete " + r.job.String()}, r.kube.Delete(ctx, kube.RayJobs, r.job)
	})
	if r.deleted {
		return nil
	}
	return err
}

// close deletes the reader, even if ctx has ended.
func (r reader) close(ctx context.Context) error {
	if r.job == nil {
		return nil
	}
	if err := r.kube.Delete(context.WithoutCancel(ctx), kube.RayJobs, r.job); err != nil {
		return fmt.Errorf("deleting %v: %w", r.job, r.explain(ctx, err))
	}
	return nil
}
