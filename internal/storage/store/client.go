package store

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/logging"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Limits of one request. Large objects are transferred in parts, so a fixed timeout fits all.
const (
	maxAttempts    = 6 // unless AWS_MAX_ATTEMPTS is set
	maxBackoff     = 8 * time.Second
	headerTimeout  = 30 * time.Second
	requestTimeout = 3 * time.Minute
)

// ParallelRequests is the number of small objects that are worth downloading at once.
const ParallelRequests = 64

// shared is the process's client, which caches credentials and connections.
var shared struct {
	sync.Mutex
	environment []string // the AWS_ variables that configured client
	client      *s3.Client
}

// address is a parsed URI, in the form that requests take.
type address struct{ bucket, key *string }

var bucketName = lazyregexp.New(`^[A-Za-z0-9][\w.-]*$`)

// connect parses uri and returns the client. It sends no request.
func connect(ctx context.Context, uri string) (*s3.Client, address, error) {
	bucket, key, _ := strings.Cut(strings.TrimPrefix(uri, scheme), "/")
	if !bucketName.MatchString(bucket) { // not quoted, since it may contain a secret
		return nil, address{}, &RequestError{message: "invalid bucket name; write s3://BUCKET/PATH, without credentials or an endpoint"}
	}
	environment := slices.DeleteFunc(os.Environ(), func(v string) bool { return !strings.HasPrefix(v, "AWS_") })
	shared.Lock()
	defer shared.Unlock()
	if shared.client == nil || !slices.Equal(environment, shared.environment) {
		client, err := newClient(ctx)
		if err != nil {
			return nil, address{}, &RequestError{message: fmt.Sprintf("%s: %v; check the AWS_ environment variables and ~/.aws/config", uri, err)}
		}
		shared.client, shared.environment = client, environment
	}
	return shared.client, address{&bucket, &key}, nil
}

func newClient(ctx context.Context) (*s3.Client, error) {
	transport := awshttp.NewBuildableClient().WithTimeout(requestTimeout).WithTransportOptions(func(t *http.Transport) {
		t.ResponseHeaderTimeout, t.MaxIdleConnsPerHost = headerTimeout, ParallelRequests
	})
	cfg, err := config.LoadDefaultConfig(ctx, config.WithHTTPClient(transport),
		config.WithDefaultRegion("us-east-1"), config.WithLogger(logging.Nop{}))
	if err != nil {
		return nil, err
	}
	return s3.NewFromConfig(cfg, func(o *s3.Options) {
		o.UsePathStyle = o.BaseEndpoint != nil // other servers rarely have a DNS name per bucket
		o.Credentials = markedCredentials{o.Credentials}
		o.Retryer = retry.NewStandard(func(r *retry.StandardOptions) {
			r.MaxAttempts, r.MaxBackoff = cmp.Or(cfg.RetryMaxAttempts, maxAttempts), maxBackoff
			r.RateLimiter = ratelimit.None // one outage must not use up the retries for the next
		})
	}), nil
}

// markedCredentials makes a failure of the credential chain recognizable.
type markedCredentials struct{ aws.CredentialsProvider }

type credentialsError struct{ error }

func (m markedCredentials) Retrieve(ctx context.Context) (aws.Credentials, error) {
	credentials, err := m.CredentialsProvider.Retrieve(ctx)
	if err != nil {
		err = credentialsError{err}
	}
	return credentials, err
}
