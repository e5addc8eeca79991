package gateway

import (
	"context"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"writ/actors/entity"
	writv1 "writ/proto/writ/v1"
)

// This file opens the service to calls that do not come by gRPC. Errors here are an
// *entity.Error or the context's. Read, Outcome and Cancel are called with the context
// from Authenticate, and FromStatus translates their errors.

// WithPeer tells where a call comes from, for the logs.
func WithPeer(ctx context.Context, address string) context.Context {
	return peer.NewContext(ctx, &peer.Peer{Addr: tcpAddress(address)})
}

type tcpAddress string

func (tcpAddress) Network() string  { return "tcp" }
func (a tcpAddress) String() string { return string(a) }

// Authenticate finds out who calls, from the headers of the call.
func (s *EntityService) Authenticate(ctx context.Context, header func(name string) []string) (context.Context, Identity, error) {
	ctx = metadata.NewIncomingContext(ctx, metadata.MD{"authorization": header("authorization"), TenantHeader: header(TenantHeader), traceHeader: header(traceHeader)})
	id, err := s.credentials.Authenticate(ctx)
	return ctx, id, err
}

// Admit counts memory that is needed to decode a request among that of the calls in
// progress. An admitted caller calls leave once.
func (s *EntityService) Admit(bytes int) (leave func(), err error) { return s.AdmitAs("", bytes) }

// AdmitAs is Admit within a tenant's share.
func (s *EntityService) AdmitAs(tenant string, bytes int) (leave func(), err error) {
	if most := s.limits.InFlightBytes; int64(bytes) > most { // no retry would help
		return nil, entity.OverLimit("decoded request", "gateway.InFlightBytes", bytes, int(most))
	}
	return s.admission.take(charge{tenant: tenant, bytes: int64(bytes), decoding: true})
}

// SubmitAs sends one command for a caller whose tenant is known. A rejection by rule
// stands in the answer: see [RejectionOf].
func (s *EntityService) SubmitAs(ctx context.Context, tenant string, from entity.Caller, req *writv1.SubmitRequest) (*writv1.SubmitResponse, error) {
	answer, err := s.submit(ctx, tenant, from, req)
	if err != nil {
		return nil, FromStatus(ctx, s.status(err), true)
	}
	return answer, nil
}

// RejectionOf is the rejection that an outcome holds, nil if the command was executed.
func RejectionOf(answer *writv1.SubmitResponse) *entity.Rejection {
	st := answer.GetRejection()
	if st == nil {
		return nil
	}
	info := infoIn(st)
	return (&entity.Rejection{Code: entity.Code(st.GetCode()), Reason: info.GetReason(), Message: st.GetMessage()}).With(entity.OwnDetails(info.GetMetadata()))
}

// Caller is how a handler sees the client.
func (id Identity) Caller() entity.Caller { return entity.Caller{Client: id.Name} }
