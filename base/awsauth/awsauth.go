// Package awsauth finds AWS credentials and settings, and signs requests to S3. It is the only importer of
// the AWS SDK.
package awsauth

import (
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/smithy-go/logging"
)

// Credentials hold an AWS access key. SessionToken is set only if the key is temporary.
type Credentials struct{ AccessKey, SecretKey, SessionToken string }

// Chain is AWS's default credential chain: environment variables, shared files, web identity, and the role of
// a container or instance. It renews credentials before they expire. The zero value is ready to use, and
// reads nothing until its first use.
type Chain struct {
	mu     sync.Mutex
	loaded *aws.Config
}

const defaultRegion = "us-east-1"

// renewBefore is how long before their expiry credentials are renewed, so that they do not expire during a
// request.
const renewBefore = 5 * time.Minute

func (c *Chain) load(ctx context.Context) (*aws.Config, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.loaded == nil {
		loaded, err := config.LoadDefaultConfig(ctx, config.WithLogger(logging.Nop{}),
			config.WithDefaultRegion(defaultRegion), // STS needs one
			config.WithCredentialsCacheOptions(func(o *aws.CredentialsCacheOptions) { o.ExpiryWindow = renewBefore }))
		if role, ok := errors.AsType[config.SharedConfigAssumeRoleError](err); ok && role.Err == nil { // its text would end in "<nil>"
			return nil, fmt.Errorf("read the AWS configuration: the profile %s, which is the source of the role %s, has no credentials", role.Profile, role.RoleARN)
		}
		if err != nil {
			return nil, fmt.Errorf("read the AWS configuration: %w", err)
		}
		c.loaded = &loaded
	}
	return c.loaded, nil
}

// Credentials returns the current credentials.
func (c *Chain) Credentials(ctx context.Context) (Credentials, error) { return c.retrieve(ctx, true) }

// CredentialsOnce is like Credentials, but does not cache credentials that have no expiry time, such as those
// from a file. It is for callers that log in rarely, and that cannot call Reset because they never learn that
// AWS has rejected the credentials.
func (c *Chain) CredentialsOnce(ctx context.Context) (Credentials, error) {
	return c.retrieve(ctx, false)
}

func (c *Chain) retrieve(ctx context.Context, keepStatic bool) (Credentials, error) {
	loaded, err := c.load(ctx)
	if err != nil {
		return Credentials{}, err
	}
	found, err := loaded.Credentials.Retrieve(ctx)
	if err != nil {
		c.Reset() // a credentials file may appear later
		return Credentials{}, fmt.Errorf("no AWS credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the process a profile or a role: %w", err)
	}
	if !found.CanExpire && !keepStatic {
		c.Reset()
	}
	return Credentials{found.AccessKeyID, found.SecretAccessKey, found.SessionToken}, nil
}

// Reset makes the chain read its sources again. Call it when AWS rejects the credentials: those
// from a file have no expiry time, so the SDK would keep them.
func (c *Chain) Reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.loaded = nil
}

// Rejected reports whether an S3 error code means that the credentials are no longer valid.
func Rejected(code string) bool {
	return code == "ExpiredToken" || code == "InvalidToken" || code == "TokenRefreshRequired" || code == "InvalidAccessKeyId"
}

// SignS3 signs a request whose path is already escaped. It adds Content-MD5 to uploads, which a
// bucket with Object Lock requires.
func (c Credentials) SignS3(r *http.Request, body []byte, region string, now time.Time) error {
	if r.Method == http.MethodPut || r.Method == http.MethodPost {
		sum := md5.Sum(body)
		r.Header.Set("Content-MD5", base64.StdEncoding.EncodeToString(sum[:]))
	}
	digest := fmt.Sprintf("%x", sha256.Sum256(body))
	r.Header.Set("X-Amz-Content-Sha256", digest)
	key := aws.Credentials{AccessKeyID: c.AccessKey, SecretAccessKey: c.SecretKey, SessionToken: c.SessionToken}
	signer := v4.NewSigner(func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true })
	return signer.SignHTTP(r.Context(), key, r, digest, "s3", region, now)
}
