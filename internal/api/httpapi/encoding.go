package httpapi

import (
	"errors"
	"net/http"
	"net/url"

	"google.golang.org/protobuf/types/known/anypb"
)

const (
	// encodingParameter selects how a request and its response carry messages. It is a parameter and not a
	// Content-Type, because a node that does not know it must refuse the request, and not read protobuf as JSON.
	encodingParameter = "encoding"
	encodingText      = "With protobuf, the request's body is a binary message, and each message in the response is an object with its @type and its value in base64."
	// entityHeader and echoedKeyHeader repeat the entity and the idempotency key of a request in its response,
	// percent-encoded. A client that has got another request's response can thus notice it.
	entityHeader    = "Writ-Entity"
	echoedKeyHeader = "Writ-Key"
)

// encoding is a value of the encodingParameter. The zero value means JSON.
type encoding string

const protobufEncoding encoding = "protobuf"

func checkEncoding(text string) error {
	if encoding(text) != protobufEncoding && text != "json" {
		return errors.New("write json or protobuf")
	}
	return nil
}

// encoded returns a kind's message for a JSON response.
func (a *API) encoded(kind string, as encoding, packed *anypb.Any) any {
	if as == protobufEncoding && packed != nil {
		return rawMessage(packed)
	}
	return a.messageJSON(kind, packed)
}

// rawMessage returns a message's type and its bytes, which JSON shows as base64.
func rawMessage(packed *anypb.Any) object {
	return object{"@type": packed.GetTypeUrl(), "value": append([]byte{}, packed.GetValue()...)}
}

func (c *call) echo(h http.Header) {
	h.Set(entityHeader, url.PathEscape(c.entity.GetKind())+"/"+url.PathEscape(c.entity.GetId()))
	if c.key != "" {
		h.Set(echoedKeyHeader, url.PathEscape(c.key))
	}
}
