// Package sinkfunc holds a sink function without its Go types, so that both a worker and the test kit can run it.
package sinkfunc

import (
	"context"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/actors/apps/manifest"
	"writ/base/workerproto"
)

// Spec describes a sink function.
type Spec struct {
	ID    manifest.Function
	Reply protoreflect.MessageType
	// Run makes one attempt. The reply counts only if the result has no rejection, postponement or error.
	Run func(ctx context.Context, call workerproto.FunctionCall, request []byte) (result workerproto.Result, reply []byte)
	// Limit is the number of calls that a worker runs at once, or nil.
	Limit *int
	// Simulated marks a function with which a test plays the external system. It is not given the same call twice.
	Simulated bool
}

// Function converts to and from worker.SinkFunction, whose users do not see the spec.
type Function struct{ spec Spec }

// New wraps a spec.
func New(spec Spec) Function { return Function{spec} }

// Spec returns what [New] was given.
func (f Function) Spec() Spec { return f.spec }
