package manifest

import (
	"context"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/workerproto"
)

// This file holds a sink function without its Go types, so that both a worker and the test kit can run it.

// SinkSpec describes a sink function.
type SinkSpec struct {
	ID    Function
	Reply protoreflect.MessageType
	// Run makes one attempt. The reply counts only if the result has no rejection, postponement or error.
	Run func(ctx context.Context, call workerproto.FunctionCall, request []byte) (result workerproto.Result, reply []byte)
	// Limit is the number of calls that a worker runs at once, or nil.
	Limit *int
	// Simulated marks a function with which a test plays the external system. It is not given the same call twice.
	Simulated bool
}

// SinkFunction converts to and from worker.SinkFunction, whose users do not see the spec.
type SinkFunction struct{ spec SinkSpec }

// NewSinkFunction wraps a spec.
func NewSinkFunction(spec SinkSpec) SinkFunction { return SinkFunction{spec} }

// Spec returns what [NewSinkFunction] was given.
func (f SinkFunction) Spec() SinkSpec { return f.spec }
