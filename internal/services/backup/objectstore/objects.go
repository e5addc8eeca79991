package objectstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"writ/base/system"
)

// Store is a directory or a bucket. It is safe for concurrent use.
type Store interface {
	// Put stores the bytes that fill writes. If fill fails, nothing is stored.
	Put(ctx context.Context, name string, fill func(io.Writer) error) error
	// Get fails with fs.ErrNotExist for a file that is not there.
	Get(ctx context.Context, name string) (io.ReadCloser, error)
	// List returns all files, in no particular order.
	List(ctx context.Context) ([]Info, error)
	// Remove deletes a file. A missing file is not an error.
	Remove(ctx context.Context, name string) error
}

// Info describes a file.
type Info struct {
	Name     string `xml:"Key"`
	Size     int64
	Modified time.Time `xml:"LastModified"`
}

// Unfinished is the suffix of the temporary file that remains in a directory if a process dies during Put.
const Unfinished = system.TempSuffix

// Open returns the store for a directory path or for s3://BUCKET/PREFIX, without accessing it. For S3, it
// reads the standard AWS environment variables with the given function. The AWS SDK supplies what they
// leave open. Unless remark is nil, it is told of each request that stalls and is retried.
func Open(place string, env func(string) string, remark func(string)) (Store, error) {
	switch scheme, rest, isURL := strings.Cut(strings.TrimSpace(place), "://"); {
	case isURL && strings.EqualFold(scheme, "s3"):
		return openBucket(rest, func(name string) string { return strings.TrimSpace(env(name)) }, remark)
	case isURL, strings.HasPrefix(strings.ToLower(scheme), "s3:"):
		return nil, fmt.Errorf("%q is neither a directory nor s3://BUCKET/PREFIX; the address of an S3 server belongs in AWS_ENDPOINT_URL", place)
	case scheme == "":
		return nil, errors.New("name a directory, or s3://BUCKET/PREFIX")
	}
	return directory(place), nil
}
