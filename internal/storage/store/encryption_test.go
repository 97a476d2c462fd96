package store_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
)

func TestEncryptionHeaders(t *testing.T) {
	headers := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		headers <- r.Header.Get("X-Amz-Server-Side-Encryption") + " " + r.Header.Get("X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id")
		http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
	}))
	defer server.Close()
	for name, value := range s3test.Environment(server.URL) {
		t.Setenv(name, value)
	}
	const key = "arn:aws:kms:us-east-1:111122223333:key/1234"
	store.SetEncryption("s3://strict/", "AES256")
	store.SetEncryption("s3://strict/kms", "aws:kms")
	store.SetEncryption("s3://strict/key", key)
	for uri, want := range map[string]string{
		"s3://strict/keys/a": "AES256 ", "s3://strict/kms/a/b": "aws:kms ", "s3://strict/key/a": "aws:kms " + key, "s3://other/a": " ",
	} {
		for _, size := range []int{1, 16 << 20} { // the second starts a multipart upload
			err := store.WriteFile(t.Context(), uri, make([]byte, size))
			if got := <-headers; got != want || !strings.Contains(fmt.Sprint(err), "run.s3_encryption") {
				t.Errorf("%d bytes to %s: sent %q, want %q; the error is %v", size, uri, got, want, err)
			}
		}
	}
}
