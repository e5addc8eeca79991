package gateway

import (
	"context"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"writ/actors/entity"
	"writ/internal/api/auth"
	"writ/internal/api/grpcerr"
	"writ/internal/api/header"
	writv1 "writ/proto/writ/v1"
)

// This file opens the service to calls that do not come by gRPC. Errors here are an
// *entity.Error or the context's. Read, Outcome and Cancel are called with the context
// from Authenticate, and grpcerr.FromStatus translates their errors.

// WithPeer tells where a call comes from, for the logs.
func WithPeer(ctx context.Context, address string) context.Context {
	return peer.NewContext(ctx, &peer.Peer{Addr: tcpAddress(address)})
}

type tcpAddress string

func (tcpAddress) Network() string  { return "tcp" }
func (a tcpAddress) String() string { return string(a) }

// Authenticate finds out who calls, from the headers of the call.
func (s *EntityService) Authenticate(ctx context.Context, get func(name string) []string) (context.Context, auth.Identity, error) {
	ctx = metadata.NewIncomingContext(ctx, metadata.MD{"authorization": get("authorization"), header.Tenant: get(header.Tenant), header.Trace: get(header.Trace)})
	id, err := s.credentials.Authenticate(ctx)
	return ctx, id, err
}

// Admit counts memory that is needed to decode a request among that of the calls in
// progress. An admitted caller calls leave once.
func (s *EntityService) Admit(bytes int) (leave func(), err error) { return s.AdmitAs("", bytes) }

// AdmitAs is Admit within a tenant's share.
func (s *EntityService) AdmitAs(tenant string, bytes int) (leave func(), err error) {
	return s.gate.Reserve(tenant, bytes)
}

// SubmitAs sends one command for a caller whose tenant is known. A rejection by rule
// stands in the answer: see [grpcerr.RejectionOf].
func (s *EntityService) SubmitAs(ctx context.Context, tenant string, from entity.Caller, req *writv1.SubmitRequest) (*writv1.SubmitResponse, error) {
	answer, err := s.submit(ctx, tenant, from, req)
	if err != nil {
		return nil, grpcerr.FromStatus(ctx, s.status(err), true)
	}
	return answer, nil
}
