package objectstore

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"writ/base/awsauth"
	"writ/base/httponce"
	"writ/base/socket"
)

const (
	// rangeBytes is the number of bytes that one request downloads.
	rangeBytes = 8 << 20
	// These constants set the size of the parts of an upload. A file's size is not known when its upload
	// begins, and S3 takes at most 10,000 parts. Cloudflare R2 requires all parts to have the same size, so
	// the first equalParts parts (140 GiB) each have partBytes bytes. After that, the size doubles every
	// doubleEvery parts, which allows about 880 GiB in all.
	partBytes   = 16 << 20
	equalParts  = 9000
	doubleEvery = 125
	// maxAttempts limits the attempts at a request that fails with a transient error. The pause between
	// attempts starts at firstPause, and doubles each time.
	maxAttempts    = 6
	firstPause     = 200 * time.Millisecond
	requestTimeout = 5 * time.Minute
	// firstPatience is how long a request may make no progress. It doubles after each attempt that stalls,
	// in case the server is only slow.
	firstPatience = 20 * time.Second
)

var (
	bucketName = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]+[a-z0-9]$`)
	regionName = regexp.MustCompile(`^[A-Za-z0-9_-]{1,63}$`)
)

// bucket is a Store in S3. It transfers large files in pieces, so that a failed request is cheap to repeat.
type bucket struct {
	name, prefix string
	endpoint     string // empty for AWS itself
	at           atomic.Pointer[location]
	static       awsauth.Credentials // the credentials from the environment, if any
	chain        awsauth.Chain
	client       http.Client
	remark       func(string)
}

// location is where a bucket's requests go.
type location struct{ region, url string }

// withOwnDialer returns a copy of a transport, or of the default one, that races the addresses of a name.
func withOwnDialer(base http.RoundTripper) http.RoundTripper {
	base = cmp.Or(base, http.DefaultTransport)
	usual, ok := base.(*http.Transport)
	if !ok {
		return base
	}
	own := usual.Clone()
	own.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) {
		return socket.Dialer{Timeout: socket.ConnectTimeout}.Dial(ctx, address)
	}
	return own
}

func openBucket(place string, env func(string) string, remark func(string)) (Store, error) {
	name, prefix, _ := strings.Cut(strings.TrimRight(place, "/"), "/")
	if !bucketName.MatchString(name) || prefix == "." || prefix != "" && !fs.ValidPath(prefix) {
		return nil, fmt.Errorf("%q: write s3://BUCKET/PREFIX, the bucket in lower case; the address of an S3 server belongs in AWS_ENDPOINT_URL", "s3://"+place)
	}
	b := &bucket{
		prefix: strings.TrimPrefix(prefix+"/", "/"), name: name, remark: remark,
		static: awsauth.Credentials{AccessKey: env("AWS_ACCESS_KEY_ID"), SecretKey: env("AWS_SECRET_ACCESS_KEY"), SessionToken: env("AWS_SESSION_TOKEN")},
	}
	if (b.static.AccessKey == "") != (b.static.SecretKey == "") {
		return nil, errors.New("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither to use a profile or a role")
	}
	ctx := context.Background()
	settings, err := b.chain.S3Settings(ctx, b.static.AccessKey != "")
	if err != nil {
		return nil, err
	}
	b.client = http.Client{
		Transport: httponce.Transport{Base: withOwnDialer(settings.Transport)}, Timeout: requestTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	// The SDK reads these variables too, but keeps the line break with which a Secret's value often ends.
	b.endpoint = cmp.Or(env("AWS_ENDPOINT_URL_S3"), env("AWS_ENDPOINT_URL"), settings.Endpoint)
	if err := b.locate(ctx, cmp.Or(env("AWS_REGION"), env("AWS_DEFAULT_REGION"), settings.Region)); err != nil {
		return nil, err
	}
	return b, nil
}

// locate directs all further requests to a region. A configured endpoint stays, and only the signature changes.
func (b *bucket) locate(ctx context.Context, region string) (err error) {
	endpoint := b.endpoint
	if endpoint == "" {
		if endpoint, err = awsauth.S3Endpoint(ctx, region); err != nil {
			return err
		}
	}
	if u, err := url.Parse(endpoint); err != nil || u.Host == "" || u.User != nil || u.RawQuery != "" || u.Scheme != "http" && u.Scheme != "https" {
		return errors.New("AWS_ENDPOINT_URL, or the profile's endpoint_url, must be like https://HOST:PORT")
	}
	b.at.Store(&location{region, strings.TrimRight(endpoint, "/") + "/" + b.name})
	return nil
}

// request is an S3 request for a file, or for the bucket itself if name is empty.
type request struct {
	method, name string
	query        url.Values
	byteRange    string // the value of the Range header
	body         []byte
	answer       any           // if set, the XML of the response is decoded into it
	work         time.Duration // how much longer than usual the server may take to answer
}

type reply struct {
	header http.Header
	body   []byte
}

// s3Error is an error response from S3.
type s3Error struct {
	XMLName       xml.Name `xml:"Error"`
	Code, Message string
	Region        string // the bucket's, if the response names it
	status        int
}

func (r *s3Error) Error() string {
	return fmt.Sprintf("the bucket answers %d %.300q", r.status, r.Code+": "+r.Message)
}

func (r *s3Error) Is(target error) bool { return target == fs.ErrNotExist && r.Code == "NoSuchKey" }

// errCredentials marks a failure to get credentials. It is not retried, because the AWS SDK has already done
// that.
var errCredentials = errors.New("cannot sign the request")

func (r *s3Error) final() bool {
	return r.status >= 300 && r.status < 500 && r.status != http.StatusTooManyRequests && r.Code != "RequestTimeout"
}

func (b *bucket) call(ctx context.Context, r request) (reply, error) {
	patience := firstPatience + r.work
	for attempt := 0; ; attempt++ {
		at := b.at.Load()
		got, err := b.try(ctx, at, r, patience)
		if moved, ok := errors.AsType[*s3Error](err); ok && moved.Region != at.region && regionName.MatchString(moved.Region) &&
			moved.status <= http.StatusBadRequest && b.locate(ctx, moved.Region) == nil {
			got, err = b.try(ctx, b.at.Load(), r, patience)
		}
		if refused, ok := errors.AsType[*s3Error](err); ok && awsauth.Rejected(refused.Code) && attempt == 0 {
			b.chain.Reset() // the credential sources may have newer credentials
		} else if err == nil || ok && refused.final() || errors.Is(err, errCredentials) || attempt == maxAttempts-1 {
			return got, err
		}
		if errors.Is(err, errStalled) {
			patience *= 2
			if b.remark != nil {
				b.remark(err.Error() + "; retrying")
			}
		}
		select {
		case <-time.After(firstPause << attempt):
		case <-ctx.Done():
			return got, ctx.Err()
		}
	}
}

func (b *bucket) try(ctx context.Context, at *location, r request, patience time.Duration) (reply, error) {
	address := at.url
	if r.name != "" {
		address += "/" + strings.NewReplacer("+", "%20", "%2F", "/").Replace(url.QueryEscape(b.prefix+r.name))
	}
	req, err := http.NewRequestWithContext(ctx, r.method, address, bytes.NewReader(r.body))
	if err != nil {
		return reply{}, err
	}
	req.URL.RawQuery = strings.ReplaceAll(r.query.Encode(), "+", "%20")
	if r.byteRange != "" {
		req.Header.Set("Range", r.byteRange)
	}
	credentials := b.static
	if credentials.AccessKey == "" {
		credentials, err = b.chain.Credentials(ctx)
	}
	if err == nil {
		err = credentials.SignS3(req, r.body, at.region, time.Now())
	}
	if err != nil {
		return reply{}, fmt.Errorf("%w: %w", errCredentials, err)
	}
	res, body, err := exchange(&b.client, req, patience)
	if err != nil {
		return reply{}, err
	}
	// S3 can report the failure of a multipart upload in a response with status 200.
	if failed := res.StatusCode >= 300; failed || r.method == http.MethodPost {
		if refused := (&s3Error{status: res.StatusCode, Region: res.Header.Get("X-Amz-Bucket-Region")}); xml.Unmarshal(body, refused) == nil || failed {
			return reply{}, refused
		}
	}
	if r.answer != nil {
		err = xml.Unmarshal(body, r.answer)
	}
	return reply{res.Header, body}, err
}

func (b *bucket) Put(ctx context.Context, name string, fill func(io.Writer) error) error {
	u := &upload{call: func(r request) (reply, error) {
		r.name = name
		return b.call(ctx, r)
	}}
	err := fill(u)
	if err == nil {
		err = u.finish()
	}
	if err != nil && u.id != "" { // abort the upload, because its parts cost money and no listing shows them
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		_, _ = b.call(ctx, request{method: http.MethodDelete, name: name, query: url.Values{"uploadId": {u.id}}})
	}
	return err
}

// upload sends a small file in one request, and a large one in parts.
type upload struct {
	call    func(request) (reply, error)
	id      string
	parts   []part
	pending []byte
}

type part struct {
	PartNumber int
	ETag       string
}

// partSize returns the size of an upload's next part, given the number of parts that have been sent.
func partSize(sent int) int {
	return partBytes << min(max(0, sent-equalParts+doubleEvery)/doubleEvery, 7)
}

func (u *upload) Write(p []byte) (int, error) {
	u.pending = append(u.pending, p...)
	for {
		size := partSize(len(u.parts))
		if len(u.pending) <= size {
			return len(p), nil
		}
		if err := u.send(size); err != nil {
			return 0, err
		}
	}
}

func (u *upload) send(size int) error {
	if u.id == "" {
		var begun struct {
			ID string `xml:"UploadId"`
		}
		if _, err := u.call(request{method: http.MethodPost, query: url.Values{"uploads": {""}}, answer: &begun}); err != nil {
			return err
		}
		u.id = begun.ID
	}
	n := len(u.parts) + 1
	got, err := u.call(request{method: http.MethodPut, query: url.Values{"uploadId": {u.id}, "partNumber": {strconv.Itoa(n)}}, body: u.pending[:size]})
	u.parts, u.pending = append(u.parts, part{n, got.header.Get("ETag")}), u.pending[size:]
	return err
}

func (u *upload) finish() error {
	if u.id == "" {
		_, err := u.call(request{method: http.MethodPut, body: u.pending})
		return err
	}
	if err := u.send(len(u.pending)); err != nil {
		return err
	}
	body, err := xml.Marshal(struct {
		XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ CompleteMultipartUpload"`
		Part    []part
	}{Part: u.parts})
	if err == nil {
		joining := time.Duration(len(u.parts)) * 2 * time.Second // some servers copy the parts before they answer
		_, err = u.call(request{method: http.MethodPost, query: url.Values{"uploadId": {u.id}}, body: body, work: joining})
	}
	return err
}

func (b *bucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	d := &download{call: func(byteRange string) (reply, error) {
		return b.call(ctx, request{method: http.MethodGet, name: name, byteRange: byteRange})
	}}
	return io.NopCloser(d), d.next()
}

// download reads a file part by part.
type download struct {
	call func(byteRange string) (reply, error)
	part bytes.Reader
	at   int64
	more bool
}

func (d *download) next() error {
	got, err := d.call(fmt.Sprintf("bytes=%d-%d", d.at, d.at+rangeBytes-1))
	if refused, ok := errors.AsType[*s3Error](err); err != nil && (!ok || refused.status != http.StatusRequestedRangeNotSatisfiable) {
		return err
	}
	d.part.Reset(got.body)
	d.at += int64(len(got.body))
	d.more = len(got.body) == rangeBytes && got.header.Get("Content-Range") != ""
	return nil
}

func (d *download) Read(p []byte) (int, error) {
	if d.part.Len() == 0 && d.more {
		if err := d.next(); err != nil {
			return 0, err
		}
	}
	return d.part.Read(p)
}

func (b *bucket) List(ctx context.Context) (all []Info, err error) {
	for query := (url.Values{"list-type": {"2"}, "prefix": {b.prefix}}); ; {
		var page struct {
			XMLName               xml.Name `xml:"ListBucketResult"`
			Contents              []Info
			NextContinuationToken string
		}
		if _, err := b.call(ctx, request{method: http.MethodGet, query: query, answer: &page}); err != nil {
			return nil, err
		}
		for _, file := range page.Contents {
			file.Name = strings.TrimPrefix(file.Name, b.prefix)
			all = append(all, file)
		}
		if page.NextContinuationToken == "" {
			return all, nil
		}
		query.Set("continuation-token", page.NextContinuationToken)
	}
}

func (b *bucket) Remove(ctx context.Context, name string) error {
	_, err := b.call(ctx, request{method: http.MethodDelete, name: name})
	return unlessGone(err)
}
