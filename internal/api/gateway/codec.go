package gateway

import (
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// lenient wraps a message that is received from a stream. If the message cannot be decoded, lenientCodec
// stores the error here instead of returning it to gRPC. Otherwise gRPC would end the stream, and the
// responses to all other commands on it would be lost.
type lenient struct {
	message proto.Message
	err     error
	tag     uint64 // set with err: the undecodable message's field "tag", or 0 if that is unreadable too
}

// lenientCodec extends gRPC's protobuf codec to decode into a *lenient.
type lenientCodec struct{ encoding.CodecV2 }

// Unmarshal implements encoding.CodecV2.
func (c lenientCodec) Unmarshal(data mem.BufferSlice, v any) error {
	in, ok := v.(*lenient)
	if !ok {
		return c.CodecV2.Unmarshal(data, v)
	}
	in.err = c.CodecV2.Unmarshal(data, in.message)
	if in.err != nil {
		in.tag = findVarint(data.Materialize(), in.message.ProtoReflect().Descriptor().Fields().ByName("tag").Number())
	}
	return nil
}

// findVarint returns one varint field of an encoded message, without decoding the other fields.
func findVarint(message []byte, field protowire.Number) (value uint64) {
	for {
		number, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			return value
		}
		if number == field && kind == protowire.VarintType {
			_, _, tagSize := protowire.ConsumeTag(message)
			value, _ = protowire.ConsumeVarint(message[tagSize:])
		}
		message = message[size:]
	}
}
