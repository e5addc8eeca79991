package httpapi

import (
	"context"
	"net/http"

	"writ/base/model"
	writv1 "writ/proto/writ/v1"
)

// Receiver takes the webhooks of sources.
type Receiver interface {
	// Receive verifies a webhook for the named source and executes its command. It returns nil and no error for
	// a webhook that the source ignores.
	Receive(ctx context.Context, source string, header http.Header, body []byte) (*writv1.SubmitResponse, error)
	// CountRefusal counts a request that has not reached Receive.
	CountRefusal(source, reason string)
}

// serveWebhook serves a request under /in/.
func (a *API) serveWebhook(w http.ResponseWriter, r *http.Request, receiver Receiver, source string) {
	served := false
	a.serve(w, r, func(r *http.Request) error {
		served = true
		err := a.webhook(w, r, receiver, source)
		if err == nil { // its signature was valid
			connOf(r).AssignToWebhooks()
		}
		return err
	})
	if !served {
		receiver.CountRefusal(source, "not_serving")
	}
}

// webhook serves a webhook. It checks neither a token nor the Origin header, because the signature
// authenticates the request.
func (a *API) webhook(w http.ResponseWriter, r *http.Request, receiver Receiver, source string) error {
	if r.Method != http.MethodPost {
		receiver.CountRefusal(source, "wrong_method")
		w.Header().Set("Allow", http.MethodPost)
		return invalid(http.StatusMethodNotAllowed, "webhooks go to POST /in/{source}")
	}
	// Keep this limit low. Anybody can make the node read this many bytes, because the signature can be
	// checked only after the whole body has been read.
	const maxBytes = 1 << 20
	body, err := readBody(r, "", maxBytes)
	switch {
	case err == nil:
	case model.ReasonOf(err) == model.TooLarge:
		receiver.CountRefusal(source, "too_large")
		return model.Errorf(model.TooLarge, "a webhook has at most %d bytes", maxBytes)
	case model.ReasonOf(err) == model.NotExecuted:
		receiver.CountRefusal(source, "incomplete")
		return err
	default:
		receiver.CountRefusal(source, "compressed")
		return err
	}
	res, err := receiver.Receive(r.Context(), source, r.Header, body)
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
