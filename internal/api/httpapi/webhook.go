package httpapi

import (
	"context"
	"net/http"

	"writ/actors/entity"
	writv1 "writ/proto/writ/v1"
)

// Receiver verifies a webhook for the named source and executes its command. It returns nil and no error for
// a webhook that the source ignores.
type Receiver func(ctx context.Context, source string, header http.Header, body []byte) (*writv1.SubmitResponse, error)

// webhook serves a webhook. It checks neither a token nor the Origin header, because the signature
// authenticates the request.
func (a *API) webhook(w http.ResponseWriter, r *http.Request, receive Receiver, source string) error {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		return invalid(http.StatusMethodNotAllowed, "webhooks go to POST /in/{source}")
	}
	// Keep this limit low. Anybody can make the node read this many bytes, because the signature can be
	// checked only after the whole body has been read.
	const maxBytes = 1 << 20
	body, err := readBody(r, "", maxBytes)
	if entity.ReasonOf(err) == entity.TooLarge {
		err = entity.Errorf(entity.TooLarge, "a webhook has at most %d bytes", maxBytes)
	}
	if err != nil {
		return err
	}
	res, err := receive(r.Context(), source, r.Header, body)
	if err != nil {
		return err
	}
	answer := outcome{Executed: "no", Reason: "IGNORED"}
	if res != nil {
		// A rejection also gets status 200, because no retry would change it. The reply and the rejection's
		// text are left out, since the sender is a third party.
		whole := a.outcomeOf("", protobufEncoding, res)
		answer = outcome{Executed: whole.Executed, Replayed: whole.Replayed, Rejected: whole.Rejected, Reason: whole.Reason}
	}
	write(w, http.StatusOK, answer)
	return nil
}
