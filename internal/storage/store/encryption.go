package store

import (
	"strings"
	"sync"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// encryption has the values of SetEncryption by prefix.
var encryption sync.Map

// SetEncryption makes this process request server-side encryption for all that it writes at or below a prefix.
// setting is run.s3_encryption: AES256, aws:kms, a KMS key's ARN, or "" for the bucket's default.
// It does nothing for a local path.
func SetEncryption(prefix, setting string) {
	if IsURI(prefix) {
		encryption.Store(Join(prefix), setting)
	}
}

// Encryption returns the algorithm and the KMS key that a write to uri requests. The longest prefix decides.
func Encryption(uri string) (algorithm types.ServerSideEncryption, keyID *string) {
	for ; IsURI(uri); uri = uri[:strings.LastIndexByte(uri, '/')] {
		value, ok := encryption.Load(uri)
		if !ok {
			continue
		}
		setting := value.(string)
		if strings.HasPrefix(setting, "arn:") {
			return types.ServerSideEncryptionAwsKms, &setting
		}
		return types.ServerSideEncryption(setting), nil
	}
	return "", nil
}
