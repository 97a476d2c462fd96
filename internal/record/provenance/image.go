package provenance

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/record"
)

// podTimeout bounds the startup delay where a network policy blocks the API server.
const podTimeout = 2 * time.Second

// Image returns this container's image. Only the pod's status has the digest behind a
// tag, so a KubeRay pod asks Kubernetes first and falls back to ImageVariable.
func Image() record.Image { return image("/var/run/secrets/kubernetes.io/serviceaccount") }

func image(accountDir string) record.Image {
	reference, id, err := podImage(accountDir)
	if reference = cmp.Or(reference, os.Getenv(ImageVariable)); reference == "" {
		unknown := record.Unknown[string](fmt.Sprintf("%s is not set, and %v", ImageVariable, err))
		return record.Image{Reference: unknown, Digest: unknown}
	}
	for _, name := range []string{reference, id} {
		if _, digest, ok := strings.Cut(name, "@sha256:"); ok {
			return record.Image{Reference: record.Known(reference), Digest: record.Known("sha256:" + digest)}
		}
	}
	err = cmp.Or(err, errors.New("the pod's status has none"))
	return record.Image{Reference: record.Known(reference), Digest: record.Unknown[string]("the reference has no digest, and " + err.Error())}
}

// podImage reads the image of Ray's container, which is the first, from this process's pod.
func podImage(accountDir string) (reference, id string, err error) {
	host, name := os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("RAY_CLOUD_INSTANCE_ID")
	if host == "" || name == "" {
		return "", "", errors.New("this is not a KubeRay pod")
	}
	read := func(file string) []byte {
		content, _ := os.ReadFile(filepath.Join(accountDir, file))
		return content
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(read("ca.crt")) {
		return "", "", errors.New("the pod has no service account")
	}
	server := net.JoinHostPort(host, os.Getenv("KUBERNETES_SERVICE_PORT"))
	request, err := http.NewRequest(http.MethodGet,
		fmt.Sprintf("https://%s/api/v1/namespaces/%s/pods/%s", server, read("namespace"), name), nil)
	if err != nil {
		return "", "", err
	}
	request.Header.Set("Authorization", "Bearer "+string(read("token")))
	client := http.Client{
		Timeout:   podTimeout,
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true},
	}
	response, err := client.Do(request)
	if err != nil {
		return "", "", fmt.Errorf("reading the pod failed: %w", errors.Unwrap(err))
	}
	defer response.Body.Close()
	type container struct{ Name, Image, ImageID string }
	var pod struct {
		Spec   struct{ Containers []container }
		Status struct{ ContainerStatuses []container }
	}
	if json.NewDecoder(response.Body).Decode(&pod) != nil || len(pod.Spec.Containers) == 0 {
		return "", "", fmt.Errorf("reading the pod returned HTTP %d; allow its service account to get pods", response.StatusCode)
	}
	ray := pod.Spec.Containers[0]
	for _, status := range pod.Status.ContainerStatuses {
		if status.Name == ray.Name {
			id = status.ImageID
		}
	}
	return ray.Image, id, nil
}
