package objectstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"writ/internal/platform/durable"
)

// Store is a directory or a bucket. It is safe for concurrent use.
type Store interface {
	// Put stores what fill writes, unless that fails.
	Put(ctx context.Context, name string, fill func(io.Writer) error) error
	// Get fails with fs.ErrNotExist for a file that is not there.
	Get(ctx context.Context, name string) (io.ReadCloser, error)
	// List gives all files, in no order.
	List(ctx context.Context) ([]Info, error)
	// Remove takes a missing file for removed.
	Remove(ctx context.Context, name string) error
}

// Info describes a file.
type Info struct {
	Name     string `xml:"Key"`
	Size     int64
	Modified time.Time `xml:"LastModified"`
}

// Unfinished ends the name of what a process leaves in a directory when it dies in Put.
const Unfinished = durable.TempSuffix

// Open understands a path and s3://BUCKET/PREFIX, for which it asks env for AWS's usual
// variables. Without keys there it uses AWS's credential chain. It does not access the place.
func Open(place string, env func(string) string) (Store, error) {
	switch scheme, rest, isURL := strings.Cut(strings.TrimSpace(place), "://"); {
	case isURL && strings.EqualFold(scheme, "s3"):
		return openBucket(rest, func(name string) string { return strings.TrimSpace(env(name)) })
	case isURL, strings.HasPrefix(strings.ToLower(scheme), "s3:"):
		return nil, fmt.Errorf("%q is neither a directory nor s3://BUCKET/PREFIX; the address of an S3 server belongs in AWS_ENDPOINT_URL", place)
	case scheme == "":
		return nil, errors.New("name a directory, or s3://BUCKET/PREFIX")
	}
	return directory(place), nil
}
