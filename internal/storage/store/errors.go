package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"strings"
	"syscall"

	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
)

// ErrConflict means that an object did not meet a request's Condition.
var ErrConflict = errors.New("another process has written it")

// RequestError is a request that S3 rejected or did not answer, after retries.
type RequestError struct {
	message   string
	outage    bool
	unsigned  bool // it was not sent, for lack of credentials
	contended bool // S3 asks to repeat a conditional write that overlapped another operation
}

func (e *RequestError) Error() string { return e.message }

// CauseCode tells an outage from a rejected request, which has the exit code's default.
func (e *RequestError) CauseCode() string {
	if e.outage {
		return exit.CauseS3Unavailable
	}
	return ""
}

// IsRequestError reports whether err includes a RequestError.
func IsRequestError(err error) bool { return errors.As(err, new(*RequestError)) }

// IsOutage reports whether err is a network or server failure, which may end by itself.
func IsOutage(err error) bool {
	e, ok := errors.AsType[*RequestError](err)
	return ok && e.outage
}

// LacksCredentials reports whether err is a failure to get credentials, which may also count as an outage.
func LacksCredentials(err error) bool {
	e, ok := errors.AsType[*RequestError](err)
	return ok && e.unsigned
}

func isContended(err error) bool {
	e, ok := errors.AsType[*RequestError](err)
	return ok && e.contended
}

// explain rewords the SDK's error. action is the IAM action that the request needs.
func explain(ctx context.Context, uri, action string, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	var status int
	var code, detail, region string
	if e, ok := errors.AsType[*smithyhttp.ResponseError](err); ok && e.Response != nil && e.Response.Response != nil {
		status, region = e.HTTPStatusCode(), e.Response.Header.Get("X-Amz-Bucket-Region")
	}
	if e, ok := errors.AsType[smithy.APIError](err); ok {
		code, detail = e.ErrorCode(), strings.TrimSuffix(e.ErrorMessage(), ".")
	}
	outage := code == "" || code == "RequestTimeout" || status == http.StatusTooManyRequests || status >= 500
	fail := func(format string, args ...any) error {
		return &RequestError{
			message: uri + ": " + fmt.Sprintf(format, args...), outage: outage,
			unsigned: errors.As(err, new(credentialsError)),
		}
	}
	if e, ok := errors.AsType[credentialsError](err); ok {
		outage = !e.rejected()
		return fail("no AWS credentials (%v); on EKS give the pod's service account an IAM role, elsewhere set AWS_PROFILE or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY", rootCause(e.error))
	}
	switch {
	case code == "NoSuchBucket":
		return fail("the bucket does not exist; create it or correct its name")
	case code == "NoSuchKey", code == "NotFound":
		return notExist(uri)
	case code == "ConditionalRequestConflict":
		return &RequestError{message: uri + ": S3 was busy with another operation on it (" + code + "); try again", outage: true, contended: true}
	case status == http.StatusPreconditionFailed:
		return fmt.Errorf("%s: %w", uri, ErrConflict)
	case status == http.StatusMovedPermanently, code == "AuthorizationHeaderMalformed", code == "IllegalLocationConstraintException":
		return fail("the bucket is in another region; set AWS_REGION to %s", cmp.Or(region, "the bucket's region"))
	case code == "InvalidAccessKeyId", code == "SignatureDoesNotMatch", code == "ExpiredToken", code == "InvalidToken":
		return fail("S3 rejected the credentials (%s); renew or correct them", code)
	case code == "AccessDenied", code == "Forbidden":
		var hint string
		if action == "s3:PutObject" {
			hint = "; if the bucket's policy demands an encryption header, set run.s3_encryption to match it"
		}
		if thirdparty.AWSNamesDeniedAction(detail) { // it may be a KMS one
			return fail("access denied: %s%s", detail, hint)
		}
		return fail("access denied; the IAM role or user needs %s%s", action, hint)
	case code != "":
		return fail("S3 returned %d %s: %s", status, code, detail)
	}
	return fail("S3 is unreachable (%v); check the network, AWS_REGION and AWS_ENDPOINT_URL", rootCause(err))
}

// rejected reports whether the credential service answered with a 4xx that is not transient.
// STS also uses 400 for throttling and for an unreachable identity provider.
func (e credentialsError) rejected() bool {
	if api, ok := errors.AsType[smithy.APIError](e.error); ok {
		if _, throttled := retry.DefaultThrottleErrorCodes[api.ErrorCode()]; throttled || api.ErrorCode() == "IDPCommunicationError" {
			return false
		}
	}
	var response interface{ HTTPStatusCode() int }
	return errors.As(e.error, &response) && response.HTTPStatusCode()/100 == 4 && response.HTTPStatusCode() != http.StatusTooManyRequests
}

func notExist(uri string) error { return &fs.PathError{Op: "open", Path: uri, Err: syscall.ENOENT} }

// rootCause removes the SDK's layers of context from err.
func rootCause(err error) error {
	for errors.Unwrap(err) != nil {
		if _, ok := err.(*net.OpError); ok { // it names the address
			break
		}
		err = errors.Unwrap(err)
	}
	return err
}
