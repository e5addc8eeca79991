package connectors_test

import (
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"writ/internal/services/backup/objectstore"
	"writ/test/servers"
)

// useRole gives the process the role of a container. Its credentials are about to expire, and
// their session token is "session-" and the number that is returned.
func useRole(t *testing.T) *atomic.Int32 {
	t.Helper()
	var session atomic.Int32
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://"+serve(t, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, `{"AccessKeyId": "writ", "SecretAccessKey": %q, "Token": "session-%d", "Expiration": %q}`,
			servers.Password, session.Load(), time.Now().Add(time.Minute).UTC().Format(time.RFC3339))
	}))
	return &session
}

var authorization = regexp.MustCompile(`^AWS4-HMAC-SHA256 Credential=\w+/(\S+), SignedHeaders=(\S+), Signature=(\w+)$`)

// signed verifies AWS's signature, version 4, without the SDK.
func signed(r *http.Request, body string) bool {
	parts := authorization.FindStringSubmatch(r.Header.Get("Authorization"))
	if parts == nil {
		return false
	}
	scope, names := parts[1], parts[2]
	path, _, _ := strings.Cut(r.RequestURI, "?")
	r.Header.Set("Host", r.Host)
	canonical := r.Method + "\n" + path + "\n" + strings.ReplaceAll(r.URL.Query().Encode(), "+", "%20") + "\n"
	for name := range strings.SplitSeq(names, ";") {
		canonical += name + ":" + r.Header.Get(name) + "\n"
	}
	canonical += fmt.Sprintf("\n%s\n%x", names, sha256.Sum256([]byte(body)))
	key := []byte("AWS4" + servers.Password)
	for _, part := range append(strings.Split(scope, "/"), fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", r.Header.Get("X-Amz-Date"), scope, sha256.Sum256([]byte(canonical)))) {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(part))
		key = mac.Sum(nil)
	}
	return fmt.Sprintf("%x", key) == parts[3]
}

// lockedBucket takes only uploads with a checksum, as a bucket with Object Lock does, and only
// the current session. The bucket "readonly" takes none. Its effects are the uploads' paths.
func lockedBucket(t *testing.T, session *atomic.Int32) (addr string, effects func() []string) {
	t.Helper()
	var j journal
	return serve(t, j.handler(func(w http.ResponseWriter, r *http.Request, body string) {
		refuse := func(status int, code string) { http.Error(w, "<Error><Code>"+code+"</Code></Error>", status) }
		switch sum := md5.Sum([]byte(body)); {
		case !signed(r, body):
			refuse(http.StatusForbidden, "SignatureDoesNotMatch")
		case r.Header.Get("X-Amz-Security-Token") != fmt.Sprint("session-", session.Load()):
			refuse(http.StatusBadRequest, "ExpiredToken")
		case r.Method == http.MethodPost:
			_, _ = io.WriteString(w, "<Result><UploadId>a+b/c</UploadId></Result>")
		case r.Method != http.MethodPut:
		case strings.HasPrefix(r.URL.Path, "/readonly"):
			refuse(http.StatusForbidden, "AccessDenied")
		case r.URL.Query().Has("uploadId") && r.URL.Query().Get("uploadId") != "a+b/c":
			refuse(http.StatusNotFound, "NoSuchUpload")
		case r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]):
			refuse(http.StatusBadRequest, "InvalidRequest")
		default:
			j.bodies = append(j.bodies, r.URL.Path)
		}
	})), j.effects
}

func putBytes(t *testing.T, store objectstore.Store, size int) error {
	t.Helper()
	return store.Put(within(t), "x/file", func(w io.Writer) error { _, err := w.Write(make([]byte, size)); return err })
}

func TestRoleAndObjectLock(t *testing.T) {
	session := useRole(t)
	addr, effects := lockedBucket(t, session)
	t.Setenv("AWS_ENDPOINT_URL", "http://"+addr)
	store, err := objectstore.Open("s3://backups/a b+ü", os.Getenv, nil)
	must(t, err)
	c := open(t, "s3", `{"url": "http://`+addr+`/events"}`, nil)
	for i, size := range []int{1, 16<<20 + 1} {
		must(t, c.Check(within(t)))
		send(t, c, "taken", lane(awkward[i+2], 1)...)
		must(t, putBytes(t, store, size))
		session.Add(1)
	}
	equal(t, "two events, a file and two parts", len(effects()), 5)
	says(t, open(t, "s3", `{"url": "http://`+addr+`/readonly"}`, nil).Check(within(t)), "s3:PutObject")
}

func TestRenewedCredentialsFile(t *testing.T) {
	var session atomic.Int32
	addr, _ := lockedBucket(t, &session)
	file := filepath.Join(t.TempDir(), "credentials")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	t.Setenv("AWS_ENDPOINT_URL", "http://"+addr)
	store, err := objectstore.Open("s3://backups", os.Getenv, nil)
	must(t, err)
	says(t, putBytes(t, store, 1), "no AWS credentials")
	for range 2 {
		must(t, os.WriteFile(file, fmt.Appendf(nil, "[default]\naws_access_key_id=writ\naws_secret_access_key=%s\naws_session_token=session-%d\n", servers.Password, session.Add(1)), 0o600))
		must(t, putBytes(t, store, 1))
	}
}
