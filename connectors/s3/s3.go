// Package s3 is the connector "s3": it writes one object for each event, under a key that
// follows from the event, and never overwrites one.
package s3

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"writ/connectors"
	"writ/connectors/internal/web"
	"writ/internal/sigv4"
)

type bucket struct {
	URL          string              `json:"url" need:"the bucket's address, such as https://BUCKET.s3.eu-west-1.amazonaws.com or http://HOST:9000/BUCKET"`
	Region       string              `json:"region"`
	AccessKey    connectors.Text     `json:"access_key" need:"the id of the access key"`
	SecretKey    connectors.Secret   `json:"secret_key" need:"secret:NAME, for the secret access key"`
	SessionToken connectors.Secret   `json:"session_token"`
	Object       connectors.Template `json:"object"`
	Timeout      connectors.Duration `json:"timeout"`

	web.Client
	secrets connectors.Secrets
}

const (
	keyMax   = 1024
	idHeader = "x-amz-meta-writ-id"
)

// Open implements [connectors.Open].
func Open(settings []byte, secrets connectors.Secrets) (connectors.Connector, error) {
	b := &bucket{Region: "us-east-1", Object: "{tenant}/{key}/{position}-{id}.json", Client: web.NewClient(true), secrets: secrets}
	if err := connectors.Decode(settings, b); err != nil {
		return nil, err
	}
	b.URL = strings.TrimSuffix(b.URL, "/")
	switch u, err := web.ParseURL(b.URL); {
	case err != nil:
		return nil, err
	case strings.Contains(b.URL, "?") || strings.Count(u.Path, "/") > 1:
		return nil, errors.New(`"url" ends with the bucket: a directory in it belongs into "object"`)
	case b.Region == "" || connectors.Escape(b.Region, "") != b.Region:
		return nil, errors.New(`"region": write its code, such as "eu-west-1"`)
	case !fs.ValidPath(b.Object.Fill("x")):
		return nil, errors.New(`"object": write names with one "/" between them, none of which is "." or ".."`)
	case !strings.Contains(string(b.Object), "{id}") && !strings.Contains(string(b.Object), "{position}"):
		return nil, errors.New(`"object" needs {id} or {position}: each event has an object of its own`)
	}
	return b, nil
}

func (b *bucket) Promise() connectors.Promise {
	return connectors.Promise{
		Timeout:    b.Timeout.Or(connectors.DefaultTimeout),
		Target:     b.URL,
		Duplicates: "one object for each event: its key stops duplicates for as long as it exists",
		Secrets:    connectors.Names(b.AccessKey.Secret, b.SecretKey, b.SessionToken),
	}
}

func (b *bucket) Send(ctx context.Context, events []connectors.Event) []connectors.Result {
	return connectors.OneByOne(ctx, events, func(e *connectors.Event) connectors.Result { return b.put(ctx, e) })
}

// segment keeps a value from naming a directory.
func segment(value string) string {
	if strings.Trim(value, ".") == "" {
		return connectors.Escape(value, "")
	}
	return connectors.Escape(value, ".@")
}

func (b *bucket) put(ctx context.Context, e *connectors.Event) connectors.Result {
	key := b.Object.Expand(e, segment)
	if len(key) > keyMax {
		return connectors.Unfit(fmt.Errorf("the object's key is longer than %d bytes", keyMax))
	}
	header := http.Header{"If-None-Match": {"*"}, "Content-Type": {contentType(e)}}
	header.Set(idHeader, e.ID)
	header.Set("x-amz-meta-writ-type", e.Type)
	header.Set("x-amz-meta-writ-source", e.Source())
	switch reply, failure := b.call(ctx, http.MethodPut, key, header, e.Body); {
	case reply == nil:
		return failure
	case reply.OK():
		return connectors.Result{Outcome: connectors.Taken}
	case reply.Status == http.StatusPreconditionFailed:
		return b.recognise(ctx, key, e.ID)
	case reply.Status >= 500:
		return reply.Failure(connectors.Unknown)
	case bytes.Contains(reply.Body, []byte("<Code>KeyTooLong")), bytes.Contains(reply.Body, []byte("<Code>EntityTooLarge")):
		return reply.Failure(connectors.Refused)
	default: // the bucket, the region or the credentials: not this event's fault
		return reply.Failure(connectors.Trouble)
	}
}

func contentType(e *connectors.Event) string {
	for name, value := range e.Headers {
		if strings.EqualFold(name, "Content-Type") && httpguts.ValidHeaderFieldValue(value) {
			return value
		}
	}
	return "application/json"
}

// recognise finds out whether the object that is in the way is this event's.
func (b *bucket) recognise(ctx context.Context, key, id string) connectors.Result {
	switch reply, failure := b.call(ctx, http.MethodHead, key, http.Header{}, nil); {
	case reply == nil:
		return connectors.Trouble.Because("%s", failure.Reason)
	case !reply.OK():
		return connectors.Trouble.Because("the object %s exists, but reading it gives %d: the sink needs s3:GetObject", key, reply.Status)
	case reply.Headers[idHeader] != id:
		return connectors.Unfit(fmt.Errorf(`the object %s exists and is not this event's: put {id} into "object"`, key))
	}
	return connectors.Result{Outcome: connectors.Replayed}
}

func (b *bucket) call(ctx context.Context, method, key string, header http.Header, body []byte) (*web.Reply, connectors.Result) {
	access, noAccess := b.AccessKey.Read(b.secrets)
	secret, noSecret := b.SecretKey.Read(b.secrets)
	token, noToken := b.SessionToken.Read(b.secrets)
	r, err := http.NewRequestWithContext(ctx, method, b.URL+"/"+connectors.Escape(key, "./~"), bytes.NewReader(body))
	if err := cmp.Or(noAccess, noSecret, noToken, err); err != nil {
		return nil, connectors.Trouble.Because("%v", err)
	}
	r.Header = header
	sigv4.Signer{Region: b.Region, AccessKey: access, SecretKey: secret, SessionToken: token}.Sign(r, body, time.Now())
	request := web.Request{Request: r}
	if method == http.MethodPut { // its errors quote the request
		request.Secrets = []string{secret, token}
		if b.AccessKey.Secret != "" {
			request.Secrets = append(request.Secrets, access)
		}
	}
	return b.Do(request)
}

// Check asks whether the bucket exists.
func (b *bucket) Check(ctx context.Context) error {
	switch reply, failure := b.call(ctx, http.MethodHead, "", http.Header{}, nil); {
	case reply == nil:
		return errors.New(failure.Reason)
	case !reply.OK():
		return fmt.Errorf(`the bucket answers %d %s: look at "url", "region" and the keys; this check needs s3:ListBucket`, reply.Status, http.StatusText(reply.Status))
	}
	return nil
}
