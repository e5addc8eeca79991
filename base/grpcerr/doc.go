// Package grpcerr converts between the errors of this process and gRPC statuses.
//
// Inside the process, an error is an *[entity.Error] or a context's error. On the wire it is a status
// from the table in status.go, with a google.rpc.ErrorInfo whose domain is "writ". Messages and details
// are truncated, so that the trailers of an error fit the 8 KiB that the strictest gRPC clients accept.
package grpcerr
