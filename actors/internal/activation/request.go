package activation

import (
	"cmp"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/textutil"
	"writ/base/wire"
)

// typeName returns the full name of the message in an Any.
func typeName(a *anypb.Any) string {
	url := a.GetTypeUrl()
	return url[strings.LastIndexByte(url, '/')+1:]
}

// decodePayload decodes a client's command or query, which the gateway has not inspected. It refuses a
// payload with unknown fields, so that no part of a request is silently ignored, and values that
// do not fit the declarations of their fields.
func (n *Node) decodePayload(what string, h *model.Handler, payload []byte) (proto.Message, error) {
	name := h.Type.Descriptor().FullName()
	message, err := wire.Decode(h.Type, payload)
	if err != nil {
		why := strings.TrimSpace(strings.TrimPrefix(err.Error(), "proto:"))
		return nil, model.Errorf(model.Invalid, "%s %s does not decode: %s", what, name, why)
	}
	if path, found := model.UnknownField(message); found {
		path = textutil.Truncate(path, 256)
		return nil, model.Errorf(model.Invalid,
			"%s %s has a field that this node does not know: %s; upgrade the nodes before the clients", what, name, path).With("field", path)
	}
	if err := n.checkInput(message); err != nil {
		return nil, err
	}
	return message, nil
}

// checkInput refuses a command or query whose values do not fit the declared types of their fields.
func (n *Node) checkInput(message proto.Message) error {
	var fields []*model.FieldError
	for _, v := range fieldtype.CheckInput(message) {
		fields = append(fields, &model.FieldError{Field: v.Path, Problem: v.Problem})
	}
	if len(fields) > 0 {
		return n.invalidFields(fields)
	}
	return nil
}

// parseIssuedAt returns the time at which the client says it first sent a command, or zero if it gave none.
func parseIssuedAt(at *timestamppb.Timestamp) (time.Time, error) {
	if at == nil {
		return time.Time{}, nil
	}
	if err := at.CheckValid(); err != nil {
		return time.Time{}, model.Errorf(model.Invalid, "issued_at is not a valid time")
	}
	if at.GetSeconds() < 0 {
		return time.Time{}, model.Errorf(model.Invalid, "issued_at lies before 1970")
	}
	return at.AsTime(), nil
}

// keyed is a request with an idempotency key.
type keyed interface {
	GetIdempotencyKey() string
	GetIdempotencyKeyBytes() []byte
}

// keyOf returns a request's idempotency key, whether it was given as text or as bytes.
func keyOf(req keyed) string {
	return cmp.Or(req.GetIdempotencyKey(), string(req.GetIdempotencyKeyBytes()))
}

// validTraceparent returns the given W3C traceparent header unchanged, or "" if it is too long or not printable.
func validTraceparent(header string) string {
	const limit = 128
	if len(header) > limit || strings.ContainsFunc(header, func(r rune) bool { return r < ' ' || r > '~' }) {
		return ""
	}
	return header
}
