package gateway

import (
	"context"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	writv1 "writ/proto/writ/v1"
)

// This file has the entry points for calls that do not arrive over gRPC. They return a *model.Error or a
// context's error. A caller can also use the gRPC methods Read, Outcome and Cancel directly: pass them the
// context from Authenticate, and convert their errors with rpc.FromStatus.

// WithPeer returns a context that carries the caller's address for the logs.
func WithPeer(ctx context.Context, address string) context.Context {
	return peer.NewContext(ctx, &peer.Peer{Addr: tcpAddress(address)})
}

type tcpAddress string

func (tcpAddress) Network() string  { return "tcp" }
func (a tcpAddress) String() string { return string(a) }

// Authenticate identifies the caller from the request's headers. It returns a context that carries those
// headers as gRPC metadata.
func (s *EntityService) Authenticate(ctx context.Context, get func(name string) []string) (context.Context, auth.Identity, error) {
	// Package http finds names in their canonical form without allocating.
	ctx = metadata.NewIncomingContext(ctx, metadata.MD{
		"authorization": get("Authorization"), rpc.TenantHeader: get("Writ-Tenant"), rpc.ExpectedTenantHeader: get("Writ-Expected-Tenant"), rpc.TraceHeader: get("Traceparent"),
	})
	id, err := s.credentials.Authenticate(ctx)
	return ctx, id, err
}

// Admit reserves the memory for decoding a request, within the limit on bytes in flight. If it succeeds, the
// caller must call the returned function once, to release the reservation.
func (s *EntityService) Admit(bytes int) (leave func(), err error) { return s.AdmitAs("", bytes) }

// AdmitAs is like Admit, and also counts the memory toward the tenant's share of the limit on bytes in
// flight.
func (s *EntityService) AdmitAs(tenant string, bytes int) (leave func(), err error) {
	return s.gate.Reserve(tenant, bytes)
}

// SubmitAs sends one command for a caller that is already authorized. If the handler rejects the command, the
// rejection is part of the response: see [rpc.RejectionOf].
func (s *EntityService) SubmitAs(ctx context.Context, tenant string, from model.Caller, req *writv1.SubmitRequest) (*writv1.SubmitResponse, error) {
	answer, err := s.submit(ctx, tenant, from, req)
	if err != nil {
		return nil, rpc.FromStatus(ctx, s.status(err), true)
	}
	return answer, nil
}
