package s3test

import (
	"crypto/sha256"
	"fmt"
	"html"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
)

// Dir is a read-only stand-in for S3, whose buckets are the folders of a directory. It answers ListObjectsV2,
// HeadObject and GetObject.
type Dir string

// ServeHTTP implements http.Handler.
func (d Dir) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name, key, _ := strings.Cut(r.URL.Path[1:], "/")
	bucket := os.DirFS(filepath.Join(string(d), name))
	if r.FormValue("list-type") != "" {
		fmt.Fprint(w, "<ListBucketResult>")
		_ = fs.WalkDir(bucket, ".", func(key string, _ fs.DirEntry, _ error) error {
			if size, etag := describe(bucket, key); etag != "" && strings.HasPrefix(key, r.FormValue("prefix")) {
				fmt.Fprintf(w, "<Contents><Key>%s</Key><Size>%d</Size><ETag>%s</ETag></Contents>", html.EscapeString(key), size, etag)
			}
			return nil
		})
		fmt.Fprint(w, "</ListBucketResult>")
	} else if _, etag := describe(bucket, key); etag == "" {
		http.Error(w, "<Error><Code>NoSuchKey</Code></Error>", http.StatusNotFound)
	} else {
		w.Header().Set("ETag", etag)
		http.ServeFileFS(w, r, bucket, key)
	}
}

// describe hashes the start of a file. The ETag is empty if there is no such file.
func describe(bucket fs.FS, key string) (size int64, etag string) {
	f, err := bucket.Open(key)
	if err != nil {
		return 0, ""
	}
	defer f.Close()
	info, statErr := f.Stat()
	start, err := io.ReadAll(io.LimitReader(f, 1<<16))
	if err != nil || statErr != nil {
		return 0, ""
	}
	return info.Size(), fmt.Sprintf(`"%.8x"`, sha256.Sum256(start))
}

// Environment returns the variables that point a client at a stand-in, and at nothing else.
func Environment(url string) map[string]string {
	return map[string]string{
		"AWS_ENDPOINT_URL": url, "AWS_ENDPOINT_URL_S3": url, "AWS_ACCESS_KEY_ID": AccessKey, "AWS_SECRET_ACCESS_KEY": SecretKey, "AWS_PROFILE": "",
		"AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull, "AWS_EC2_METADATA_DISABLED": "true",
	}
}
