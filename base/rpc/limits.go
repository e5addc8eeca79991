package rpc

import (
	"errors"
	"fmt"
	"math"
	"time"

	"writ/base/model"
)

// This file defines the limits of a node's API, and the HTTP/2 settings that the gRPC server and the connections
// between nodes must agree on.

// envelopeBytes is the space that a message between nodes needs besides its payload, for names, the key and
// the trace context.
const envelopeBytes = 64 << 10

// Limits bounds the size and the number of the calls that a node accepts. Limits.Message applies to requests
// and responses, and also to messages between nodes, so it must be large enough for the largest command,
// event or state.
type Limits struct {
	// Command is the maximum payload of a command or query, in bytes.
	Command int
	// Message is the maximum size of a gRPC message in either direction, in bytes. gRPC refuses a larger
	// message with RESOURCE_EXHAUSTED and no ErrorInfo. A command that is within Limits.Message but exceeds
	// Limits.Command gets TOO_LARGE instead, with the name of the exceeded limit.
	Message int
	// InFlight is the maximum number of calls in progress. Calls from clients and calls from other nodes are
	// counted separately.
	InFlight int
	// InFlightBytes is the maximum total size of the requests in progress, in bytes.
	InFlightBytes int64
	// StreamInFlight is the maximum number of commands in progress on one SubmitStream or HTTP batch. At that
	// number, the node stops reading the stream until a command is answered. A stream that a client shares among
	// independent calls is limited by ConnectionStreams instead.
	StreamInFlight int
	// ConnectionStreams is the maximum number of concurrent calls on one connection.
	ConnectionStreams int
	// Connections is the maximum number of open client connections. It applies separately to gRPC and to
	// HTTP. It does not include the connections of other nodes, or those that have not presented a token yet.
	Connections int
}

// DefaultLimits returns limits that suit a node with 1 GiB of memory.
func DefaultLimits() Limits {
	return Limits{
		Command:           4 << 20,
		Message:           16 << 20,
		InFlight:          8192,
		InFlightBytes:     256 << 20,
		StreamInFlight:    256,
		ConnectionStreams: 4096,
		Connections:       4096,
	}
}

// NameLimits holds the maximum lengths of entity ids and idempotency keys. The gateway checks them so that an
// oversized name is refused before it is routed. The runtime checks them again, and its check is
// authoritative.
type NameLimits struct {
	// Name is the maximum length of an entity's id, and Key that of an idempotency key, in bytes.
	Name, Key int
}

// DefaultNameLimits returns the same limits that the runtime uses by default.
func DefaultNameLimits() NameLimits { return NameLimits{Name: 255, Key: 255} }

// Validate checks the limits against each other.
func (l Limits) Validate() error {
	var errs []error
	for _, v := range []struct {
		field string
		value int64
	}{
		{"Command", int64(l.Command)},
		{"Message", int64(l.Message)},
		{"InFlight", int64(l.InFlight)},
		{"InFlightBytes", l.InFlightBytes},
		{"StreamInFlight", int64(l.StreamInFlight)},
		{"ConnectionStreams", int64(l.ConnectionStreams)},
		{"Connections", int64(l.Connections)},
	} {
		errs = append(errs, model.CheckLimit("gateway."+v.field, v.value))
	}
	if int64(l.ConnectionStreams) > math.MaxUint32 { // HTTP/2 sends it as 32 bits
		errs = append(errs, fmt.Errorf("limit gateway.ConnectionStreams must be at most %d, is %d", uint32(math.MaxUint32), l.ConnectionStreams))
	}
	if l.Message < l.Command+envelopeBytes {
		errs = append(errs, fmt.Errorf("limit gateway.Message (%d) must exceed limit gateway.Command (%d) by %d bytes",
			l.Message, l.Command, envelopeBytes))
	}
	if l.InFlightBytes < int64(l.Message) {
		errs = append(errs, fmt.Errorf("limit gateway.InFlightBytes (%d) is below limit gateway.Message (%d)", l.InFlightBytes, l.Message))
	}
	return errors.Join(errs...)
}

const (
	// MaxHeaderBytes limits the headers of a request, which carry the key, the trace context and a token of up to
	// 16 KiB.
	MaxHeaderBytes = 32 << 10
	// StreamWindow is the fixed flow-control window of one stream, in bytes. gRPC's dynamic windows
	// send a ping for almost every call on an otherwise idle connection, which costs two more messages
	// and wake-ups on each side.
	StreamWindow = 1 << 20
	// ConnectionWindow is the fixed flow-control window of a whole connection, in bytes.
	ConnectionWindow = 4 << 20
	// MinPingInterval is the shortest interval at which the server accepts keepalive pings.
	MinPingInterval = 5 * time.Second
)
