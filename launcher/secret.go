package launcher

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/gofsdp/gofsdp/internal/record"
)

// secretHeader is the gRPC metadata key that carries the caller's secret.
const secretHeader = "gofsdp-secret"

// controlFormat is the version of the control file.
const controlFormat = 1

// control holds what an agent needs to reach its launcher. It is stored in the run directory with mode 0600, and
// deleted when the run ends.
type control struct {
	Format      int    `json:"format"`
	Address     string `json:"address"`
	Fingerprint string `json:"fingerprint"` // sha256 of the launcher's certificate, in hexadecimal
	Secret      string `json:"secret"`

	// wrongKey, if not nil, is set when a handshake fails with errWrongKey, of which gRPC
	// returns only the text.
	wrongKey *atomic.Bool
}

// newControl generates a run's secret and the launcher's self-signed TLS certificate.
func newControl() (control, tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return control{}, tls.Certificate{}, err
	}
	now := time.Now()
	// Clients pin the certificate's fingerprint, so its name and validity dates are never checked.
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "gofsdp"},
		NotBefore: now.Add(-time.Hour), NotAfter: now.AddDate(10, 0, 0),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return control{}, tls.Certificate{}, err
	}
	sum := sha256.Sum256(der)
	c := control{Format: controlFormat, Fingerprint: hex.EncodeToString(sum[:]), Secret: rand.Text()}
	return c, tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

func controlPath(dir string) string { return filepath.Join(dir, "control.json") }

func (c control) write(dir string) error {
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}
	return record.WriteFileAtomic(controlPath(dir), append(text, '\n'), 0o600)
}

func readControl(path string) (c control, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return c, fmt.Errorf("reading the control file: %w", err)
	}
	if err := json.Unmarshal(text, &c); err != nil {
		return c, fmt.Errorf("reading %s: %w", path, err)
	}
	if c.Format > controlFormat {
		return c, fmt.Errorf("%s has format %d, and this program knows %d: run the launcher's own version", path, c.Format, controlFormat)
	}
	return c, nil
}

// clientTLS returns a TLS config that accepts only the certificate with c.Fingerprint, regardless of host name.
func (c control) clientTLS() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // VerifyConnection checks the pinned fingerprint instead
		VerifyConnection: func(state tls.ConnectionState) error {
			sum := sha256.Sum256(state.PeerCertificates[0].Raw)
			if !constantTimeEqual(hex.EncodeToString(sum[:]), c.Fingerprint) {
				if c.wrongKey != nil {
					c.wrongKey.Store(true)
				}
				return errWrongKey
			}
			return nil
		},
	}
}

// GetRequestMetadata and RequireTransportSecurity implement gRPC's PerRPCCredentials, sending the secret with each
// call.
func (c control) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{secretHeader: c.Secret}, nil
}

func (control) RequireTransportSecurity() bool { return true }

// authenticated reports whether the caller presented the run's secret.
func (c control) authenticated(ctx context.Context) bool {
	return constantTimeEqual(presentedSecret(ctx), c.Secret)
}

func presentedSecret(ctx context.Context) string {
	if values := metadata.ValueFromIncomingContext(ctx, secretHeader); len(values) == 1 {
		return values[0]
	}
	return ""
}

// dial returns a new connection to the launcher, which connects on first use.
func (c control) dial() (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+c.Address,
		grpc.WithTransportCredentials(credentials.NewTLS(c.clientTLS())), grpc.WithPerRPCCredentials(c),
		grpc.WithNoProxy(), // HTTPS_PROXY is for traffic that leaves the cluster
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessage), grpc.MaxCallSendMsgSize(maxMessage)))
}

var errWrongKey = errors.New("the TLS key does not match: the join token or control file belongs to another run")

// Key derives a key for one purpose from the run's secret. All ranks of the run get the same key, and nobody else can
// compute it. A leaked key reveals neither the secret nor the keys for other purposes.
func (s Start) Key(use string) []byte {
	h := hmac.New(sha256.New, s.Secret)
	h.Write([]byte("gofsdp/" + use))
	return h.Sum(nil)
}

func constantTimeEqual(a, b string) bool {
	return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1
}
