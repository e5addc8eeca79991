package entitytest

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/entity"
	"writ/base/rpc"
	"writ/internal/api/auth"
	writv1 "writ/proto/writ/v1"
)

// SendFrom sends a command as the named source would, under a new key in the default tenant. Use it to test a
// command that [entity.Private] allows only sources to send. If the handler rejects the command, the error is
// an *entity.Rejection.
func (w *World) SendFrom(source string, to entity.Address, command proto.Message) error {
	w.t.Helper()
	packed, err := anypb.New(command)
	w.must(err)
	w.sent++
	answer, err := w.network.entities.SubmitAs(w.t.Context(), auth.DefaultTenant, entity.Caller{Source: source}, &writv1.SubmitRequest{
		Entity: &writv1.EntityRef{Kind: to.Kind, Id: to.ID}, IdempotencyKey: fmt.Sprint(source, ":", w.sent), Command: packed,
	})
	if rejection := rpc.RejectionOf(answer); rejection != nil {
		return rejection
	}
	return err
}
