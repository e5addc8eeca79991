// Package mux multiplexes the commands of many callers on one gRPC stream, from the Go client to a node
// and between nodes. proto/writ/v1/entity.proto describes the protocol. Reads have streams of their own,
// which work in the same way.
//
// The stream is only an optimization, and no caller waits for one to open. If it cannot take a command
// at the moment, the caller makes a unary call. An older node, or a proxy that does not pass streams,
// therefore only reduces throughput.
package mux
