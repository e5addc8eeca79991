package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/actors/apps/stored"
	"writ/base/commandjson"
	"writ/base/model"
	"writ/base/rpc"
)

const keyHeader = "Idempotency-Key"

// quoted matches a quoted string as defined by RFC 9651. The IETF draft for the Idempotency-Key header
// prescribes that form for the header's value.
var quoted = regexp.MustCompile(`^"([^"\\]|\\["\\])*"$`)

var unescaper = strings.NewReplacer(`\"`, `"`, `\\`, `\`) //nolint:gochecknoglobals // it never changes, and is costly to build

// keyOf returns the idempotency key of a request, which may be bare or quoted.
func keyOf(h http.Header, optional bool) (string, error) {
	key := h.Get(keyHeader)
	switch {
	case slices.ContainsFunc(h.Values(keyHeader), func(v string) bool { return v != key }):
		return "", model.Errorf(model.Invalid, "the request has two different %s headers: send one", keyHeader)
	case !utf8.ValidString(key):
		// Refuse a key that is not UTF-8. Browsers and Python encode headers as Latin-1, while curl sends
		// UTF-8, so the same key could otherwise arrive as two different byte strings.
		return "", model.Errorf(model.Invalid, "the %s is not UTF-8: use ASCII, which all clients encode the same way", keyHeader)
	case key == "undefined" || key == "null":
		// Refuse the strings that JavaScript sends for a missing value. All commands from a web page with
		// that bug would share one key, and would be mistaken for retries of the first one.
		return "", model.Errorf(model.Invalid, "the %s is %s, as JavaScript sends a variable without a value; if that is the key, put it in quotation marks", keyHeader, key)
	case strings.HasPrefix(key, `"`) && quoted.MatchString(key):
		key = unescaper.Replace(key[1 : len(key)-1])
	case rpc.IsFolded(key):
		// Refuse a value that looks like repeated headers joined with commas. Otherwise a retry whose header
		// was added twice would have a different key, and would be executed as a new command.
		return "", model.Errorf(model.Invalid, `the %[1]s repeats a value, separated by commas, as if several equal headers had been joined: `+
			`send the key once; if the commas belong to the key, put it in quotation marks, as in %[1]s: "a, a"`, keyHeader)
	case strings.HasPrefix(key, `"`):
		return "", model.Errorf(model.Invalid, `the %s begins with a quotation mark but is not one quoted text: write order-1 or "order-1"`, keyHeader)
	}
	if key == "" && !optional {
		return "", model.Errorf(model.Invalid, "the header %s is missing or empty: choose a key, and send the same one in every retry", keyHeader)
	}
	return key, nil
}

// options are the query parameters of a call for one entity.
type options struct {
	issuedAt      *timestamppb.Timestamp
	ifVersion     *uint64
	minVersion    uint64
	noWait, stale bool
	encoding      encoding
	wait          time.Duration // 0: callTimeout
}

func (o options) timeout() time.Duration { return cmp.Or(o.wait, callTimeout) }

func optionsOf(query string, allowed []string) (o options, err error) {
	// Treat "+" literally, not as an encoded space: no value contains a space, and few clients escape the "+"
	// in a time zone offset.
	_, err = checkedParameters(strings.ReplaceAll(query, "+", "%2B"), allowed, o.set)
	if err == nil && o.noWait && o.wait > 0 {
		err = model.Errorf(model.Invalid, "the parameters wait and no_wait contradict each other: give one of them")
	}
	return o, err
}

// checkedParameters parses and validates a query string. It refuses unknown parameters, so that a misspelled
// one is not silently ignored.
func checkedParameters(query string, allowed []string, check func(name, text string) error) (url.Values, error) {
	values, err := url.ParseQuery(query)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "the parameters of the URL cannot be read: %v", err)
	}
	for name, list := range values {
		switch {
		case !slices.Contains(allowed, name):
			err = errors.New("it is not a known parameter; this call takes " + strings.Join(allowed, ", "))
		case len(list) > 1:
			err = errors.New("it is given twice")
		default:
			err = check(name, list[0])
		}
		if err != nil {
			return nil, model.Errorf(model.Invalid, "parameter %.64q: %.300s", name, err)
		}
	}
	return values, nil
}

func (o *options) set(name, text string) (err error) {
	want := "a whole number"
	switch name {
	case "issued_at":
		at, err := commandjson.IssuedAt(text)
		o.issuedAt = timestamppb.New(at)
		return err
	case encodingParameter:
		o.encoding = encoding(text)
		return checkEncoding(text)
	case "if_version":
		o.ifVersion = new(uint64)
		*o.ifVersion, err = strconv.ParseUint(text, 10, 64)
	case "min_version":
		o.minVersion, err = strconv.ParseUint(text, 10, 64)
	case "no_wait":
		o.noWait, err = strconv.ParseBool(text)
		want = "true or false"
	case "wait":
		o.wait, err = time.ParseDuration(text)
		if err != nil || o.wait < minWait || o.wait > callTimeout {
			return fmt.Errorf("write a duration from %v to %v with its unit, such as 5s", minWait, callTimeout)
		}
	case "stale":
		o.stale, err = strconv.ParseBool(text)
		want = "true or false"
	}
	if err != nil {
		return errors.New("write " + want)
	}
	return nil
}

// readBody reads a request's body. If the body is longer than "maximum" bytes, it returns a TOO_LARGE error.
// The argument "limit" is the name of the limit in that error. readBody ignores the Content-Type, because
// curl -d labels JSON as a form.
func readBody(r *http.Request, limit string, maximum int) ([]byte, error) {
	if packed := r.Header.Get("Content-Encoding"); packed != "" && packed != "identity" {
		return nil, invalid(http.StatusUnsupportedMediaType, "the body has the Content-Encoding %.32q: send it uncompressed", packed)
	}
	if r.ContentLength > int64(maximum) {
		return nil, model.OverLimit("body", limit, int(r.ContentLength), maximum)
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, int64(maximum)+1))
	if err != nil {
		return nil, model.Errorf(model.NotExecuted, "the body was not received completely: retry with the same key")
	}
	if len(body) > maximum {
		return nil, model.OverLimit("beginning of the body", limit, len(body), maximum)
	}
	return body, nil
}

// body reads the body of a command, a query or a batch.
func (a *API) body(r *http.Request) ([]byte, error) {
	body, err := readBody(r, "gateway.Message", a.cfg.Limits.Message)
	// Most clients read no response before they have sent their whole request, and would see only a broken connection.
	// The call's read deadline limits this.
	if model.ReasonOf(err) == model.TooLarge && r.Header.Get("Expect") == "" {
		_, _ = io.Copy(io.Discard, r.Body) // the answer is the same
	}
	return body, err
}

// message reads a body as the message that a handler takes. If a command does not fit its kind's current
// version, message sets c.refusal, and returns a command that can only be replayed.
func (a *API) message(ctx context.Context, c *call, read func() ([]byte, error)) (*anypb.Any, error) {
	body, err := read()
	if err != nil {
		return nil, err
	}
	if c.encoding == protobufEncoding { // the gateway validates it, as it does for gRPC
		return &anypb.Any{TypeUrl: "type.googleapis.com/" + c.message, Value: body}, nil
	}
	parsed, decoded := commandjson.Costs(body)
	leave, err := a.cfg.Service.AdmitAs(c.caller.Tenant, parsed)
	if err != nil {
		return nil, err
	}
	defer leave()
	release, err := a.reserve(ctx, conversion{owner: c.owner(), needed: decoded})
	if err != nil {
		return nil, err
	}
	defer release()
	if len(body) == 0 && (c.handler == nil || c.handler.Type.Descriptor().Fields().Len() == 0) {
		body = []byte("{}")
	}
	fields, err := commandjson.Body(body)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "the body, which must be JSON: %.1000s", err)
	}
	kinds, kind := a.cfg.Registry, c.entity.GetKind()
	if c.handler == nil {
		return stored.TypesOf(a.cfg.Registry, kind).Retry(c.message, fields), nil
	}
	packed, err := commandjson.Command(kinds.Types(kind), c.message, fields)
	if err != nil && a.deployed(kind) {
		if err := a.catchUp(); err != nil {
			return nil, err
		}
		packed, err = commandjson.Command(kinds.Types(kind), c.message, fields)
	}
	if err == nil {
		return packed, nil
	}
	refusal := model.Errorf(model.Invalid, "%s: %.1000s", c.message, err)
	if omitted, ok := errors.AsType[*commandjson.OmittedError](err); ok {
		refusal = refusal.With("field", omitted.Fields[0].Path)
	}
	c.refusal = refusal
	if c.key == "" || c.handler.AtLeastOnce {
		return nil, c.refusal
	}
	return stored.TypesOf(a.cfg.Registry, kind).Retry(c.message, fields), nil
}
