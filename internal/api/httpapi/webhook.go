package httpapi

import (
	"context"
	"net/http"

	"writ/actors/entity"
	writv1 "writ/proto/writ/v1"
)

// Receiver checks a webhook for the source with a name and sends its command. The answer
// is nil, too, for one that the source ignores.
type Receiver func(ctx context.Context, source string, header http.Header, body []byte) (*writv1.SubmitResponse, error)

// webhook asks for neither token nor origin: the signature is the credential.
func (a *API) webhook(w http.ResponseWriter, r *http.Request, receive Receiver, source string) error {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		return invalid(http.StatusMethodNotAllowed, "webhooks go to POST /in/{source}")
	}
	// Anybody can send this much: a signature is checked only at the end of its body.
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
		// A rejection is a success, too: no retry would change it. What the entity says is
		// not for the sender, a third party.
		whole := outcomeOf(res)
		answer = outcome{Executed: whole.Executed, Replayed: whole.Replayed, Rejected: whole.Rejected, Reason: whole.Reason}
	}
	write(w, http.StatusOK, answer)
	return nil
}
