package mlflow

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/logging"

	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// artifacts are the files to upload. The first release wrote them without redacting.
var artifacts = []struct {
	name   string
	redact func([]byte) []byte
}{
	{"run.json", redact.JSON},
	{"config.yaml", redact.YAML},
	{"report.html", redact.HTML},
}

// artifactWriter stores a file under a run's artifact root.
type artifactWriter func(name string, content []byte) error

func (u *uploader) logArtifacts(ctx context.Context, location, encryption string) error {
	store.SetEncryption(u.run.Info.Artifacts, encryption)
	write, err := u.openArtifacts(ctx, strings.TrimRight(u.run.Info.Artifacts, "/"))
	if err != nil {
		return fmt.Errorf("the metrics are logged, but not the files: %w", err)
	}
	for _, a := range artifacts {
		content, err := store.ReadFile(ctx, store.Join(location, a.name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err == nil {
			err = write(a.name, a.redact(content))
		}
		if err != nil {
			return fmt.Errorf("uploading %s: %w", a.name, err)
		}
	}
	return nil
}

func (c *client) openArtifacts(ctx context.Context, root string) (artifactWriter, error) {
	const api = "/api/2.0/mlflow-artifacts/artifacts"
	switch u, err := url.Parse(root); {
	case store.IsURI(root):
		return s3Writer(ctx, root)
	case err != nil:
	case u.Scheme == "mlflow-artifacts" && u.Host == "":
		return c.httpWriter(ctx, c.base+api+u.EscapedPath())
	case u.Scheme == "mlflow-artifacts":
		server, _ := url.Parse(c.base) // requests to it have succeeded
		server.Host = u.Host
		return c.httpWriter(ctx, server.String()+api+u.EscapedPath())
	case u.Scheme == "http" || u.Scheme == "https":
		return c.httpWriter(ctx, root)
	case u.Scheme == "dbfs":
		return nil, errors.New("dbfs: artifact storage is not supported; use an experiment whose artifact location is on S3")
	}
	return nil, errors.New("the experiment's artifacts are neither served over HTTP nor on S3; start the server with --serve-artifacts and use a new experiment")
}

// httpWriter uploads with PUT. An experiment's artifact root can be any URL, so the
// credentials go only to the tracking server's host, and never from HTTPS to HTTP.
func (c *client) httpWriter(ctx context.Context, root string) (artifactWriter, error) {
	server, serverErr := url.Parse(c.base)
	target, err := url.Parse(root)
	if err := cmp.Or(serverErr, err); err != nil {
		return nil, err
	}
	trusted := strings.EqualFold(target.Hostname(), server.Hostname()) && (target.Scheme == "https" || server.Scheme == "http")
	files := &client{base: root, http: c.http, authorize: c.authorize}
	if !trusted {
		files.authorize = func(*http.Request, []byte) error { return nil }
	}
	return func(name string, content []byte) error {
		err := files.do(ctx, http.MethodPut, "/"+name, content, nil)
		if err != nil && !trusted {
			return fmt.Errorf("%s://%s, which gets no credentials because it is not the tracking server: %w", target.Scheme, target.Host, err)
		}
		return err
	}, nil
}

// s3Writer uploads to MLFLOW_S3_ENDPOINT_URL if that is set. The run's own storage may be
// on another endpoint, so the variable does not configure package store.
func s3Writer(ctx context.Context, root string) (artifactWriter, error) {
	endpoint := strings.TrimSpace(os.Getenv("MLFLOW_S3_ENDPOINT_URL"))
	if endpoint == "" {
		return func(name string, content []byte) error { return store.WriteFile(ctx, store.Join(root, name), content) }, nil
	}
	if u, err := url.Parse(endpoint); err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil {
		return nil, errors.New("MLFLOW_S3_ENDPOINT_URL must be an http:// or https:// URL without credentials")
	}
	transport := awshttp.NewBuildableClient().WithTimeout(requestTimeout).WithTransportOptions(func(t *http.Transport) {
		t.TLSClientConfig = &tls.Config{InsecureSkipVerify: enabled("MLFLOW_S3_IGNORE_TLS")}
		t.DisableKeepAlives = true
	})
	cfg, err := config.LoadDefaultConfig(ctx, config.WithHTTPClient(transport),
		config.WithDefaultRegion("us-east-1"), config.WithLogger(logging.Nop{}))
	if err != nil {
		return nil, fmt.Errorf("%w; check the AWS_ environment variables and ~/.aws/config", err)
	}
	bucketClient := s3.NewFromConfig(cfg, func(o *s3.Options) {
		o.BaseEndpoint = &endpoint
		o.UsePathStyle = true
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
	})
	return func(name string, content []byte) error {
		bucket, key, _ := strings.Cut(strings.TrimPrefix(store.Join(root, name), "s3://"), "/")
		input := &s3.PutObjectInput{Bucket: &bucket, Key: &key, Body: bytes.NewReader(content)}
		input.ServerSideEncryption, input.SSEKMSKeyId = store.Encryption(store.Join(root, name))
		if _, err := bucketClient.PutObject(ctx, input); err != nil {
			return fmt.Errorf("%w; check MLFLOW_S3_ENDPOINT_URL and the AWS credentials", err)
		}
		return nil
	}, nil
}
