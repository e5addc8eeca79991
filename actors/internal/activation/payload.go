package activation

import (
	"strings"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/internal/util/truncate"
)

// decodePayload decodes a client's command or query, which the gateway has not inspected. It refuses a
// payload with unknown fields, so that no part of a request is silently ignored.
func decodePayload(what string, h *entity.Handler, payload []byte) (proto.Message, error) {
	message, name := h.Type.New().Interface(), h.Type.Descriptor().FullName()
	if err := proto.Unmarshal(payload, message); err != nil {
		why := strings.TrimSpace(strings.TrimPrefix(err.Error(), "proto:"))
		return nil, entity.Errorf(entity.Invalid, "%s %s does not decode: %s", what, name, why)
	}
	if path, found := entity.UnknownField(message); found {
		path = truncate.UTF8(path, 256)
		return nil, entity.Errorf(entity.Invalid,
			"%s %s has a field that this node does not know: %s; upgrade the nodes before the clients", what, name, path).With("field", path)
	}
	return message, nil
}
