package mlflow

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws/arn"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/smithy-go/logging"
)

// authorizer adds credentials to a request that has this body.
type authorizer func(r *http.Request, body []byte) error

// endpoint returns the URL of a tracking URI, and how to authorize requests to it.
func endpoint(ctx context.Context, uri string) (string, authorizer, error) {
	if arn.IsARN(uri) {
		return sageMakerEndpoint(ctx, uri)
	}
	if uri == "databricks" || strings.HasPrefix(uri, "databricks://") {
		return "", nil, errors.New("MLFLOW_TRACKING_URI: Databricks profiles are not read; set it to the workspace's https:// URL, MLFLOW_TRACKING_TOKEN to an access token, and MLFLOW_EXPERIMENT_NAME to an absolute path such as /Users/YOU/gofsdp")
	}
	u, err := url.Parse(uri)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		return "", nil, errors.New("MLFLOW_TRACKING_URI must be a server's http:// or https:// URL, or a SageMaker ARN; for a file or database store, start mlflow server on it")
	}
	address := (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String()
	if enabled("MLFLOW_TRACKING_AWS_SIGV4") {
		sign, err := signer(ctx, "execute-api", "")
		return address, sign, err
	}
	password, _ := u.User.Password()
	user, password := cmp.Or(os.Getenv("MLFLOW_TRACKING_USERNAME"), u.User.Username()), cmp.Or(os.Getenv("MLFLOW_TRACKING_PASSWORD"), password)
	token := strings.TrimSpace(os.Getenv("MLFLOW_TRACKING_TOKEN"))
	return address, func(r *http.Request, _ []byte) error {
		if user != "" && password != "" {
			r.SetBasicAuth(user, password)
		} else if token != "" {
			r.Header.Set("Authorization", "Bearer "+token)
		}
		return nil
	}, nil
}

// sageMakerEndpoint follows the sagemaker-mlflow plugin.
func sageMakerEndpoint(ctx context.Context, uri string) (string, authorizer, error) {
	a, _ := arn.Parse(uri) // a malformed one has no resource
	var host, service, header string
	switch kind, _, _ := strings.Cut(a.Resource, "/"); {
	case a.Partition != "aws" && a.Partition != "aws-us-gov":
		return "", nil, fmt.Errorf("MLFLOW_TRACKING_URI: the AWS partition %q is not supported", a.Partition)
	case kind == "mlflow-tracking-server":
		host = a.Region + ".experiments.sagemaker.aws"
		service = "sagemaker-mlflow"
		header = "x-mlflow-sm-tracking-server-arn"
	case kind == "mlflow-app":
		host = "mlflow.sagemaker." + a.Region + ".app.aws"
		service = "sagemaker"
		header = "x-sm-mlflow-app-arn"
	default:
		return "", nil, errors.New("MLFLOW_TRACKING_URI: the ARN must name an mlflow-tracking-server or an mlflow-app")
	}
	if os.Getenv("SAGEMAKER_MLFLOW_ASSUME_ROLE_ARN") != "" {
		return "", nil, errors.New("SAGEMAKER_MLFLOW_ASSUME_ROLE_ARN is not supported; unset it, and use an AWS profile with role_arn")
	}
	sign, err := signer(ctx, service, a.Region)
	return cmp.Or(os.Getenv("SAGEMAKER_MLFLOW_CUSTOM_ENDPOINT"), "https://"+host), func(r *http.Request, body []byte) error {
		r.Header.Set(header, uri)
		return sign(r, body)
	}, err
}

// signer signs with SigV4 and the default AWS credentials. An empty region is the default one.
func signer(ctx context.Context, service, region string) (authorizer, error) {
	cfg, err := config.LoadDefaultConfig(ctx, config.WithRegion(region), config.WithLogger(logging.Nop{}))
	if err != nil {
		return nil, fmt.Errorf("%w; check the AWS_ environment variables and ~/.aws/config", err)
	}
	sigv4 := v4.NewSigner()
	return func(r *http.Request, body []byte) error {
		credentials, err := cfg.Credentials.Retrieve(r.Context())
		if err != nil {
			return errors.New("no AWS credentials were found; set AWS_PROFILE, or give the pods a role with --service-account")
		}
		hash := fmt.Sprintf("%x", sha256.Sum256(body))
		r.Header.Set("X-Amz-Content-Sha256", hash)
		return sigv4.SignHTTP(r.Context(), credentials, r, hash, service, cfg.Region, time.Now())
	}, nil
}

func tlsConfig() (*tls.Config, error) {
	c := &tls.Config{InsecureSkipVerify: enabled("MLFLOW_TRACKING_INSECURE_TLS")}
	if path := os.Getenv("MLFLOW_TRACKING_SERVER_CERT_PATH"); path != "" {
		pem, err := os.ReadFile(path)
		if err != nil {
			return nil, fmt.Errorf("MLFLOW_TRACKING_SERVER_CERT_PATH: %w", err)
		}
		if c.RootCAs = x509.NewCertPool(); !c.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("MLFLOW_TRACKING_SERVER_CERT_PATH: %s has no PEM certificate", path)
		}
	}
	if path := os.Getenv("MLFLOW_TRACKING_CLIENT_CERT_PATH"); path != "" {
		pair, err := tls.LoadX509KeyPair(path, path)
		if err != nil {
			return nil, fmt.Errorf("MLFLOW_TRACKING_CLIENT_CERT_PATH: %w; the file must hold a PEM certificate and its key", err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}

func enabled(variable string) bool {
	on, _ := strconv.ParseBool(strings.ToLower(os.Getenv(variable)))
	return on
}
