package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math"
	"net/http"
	"strconv"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/stored"
	"writ/base/model"
	"writ/base/rpc"
	writv1 "writ/proto/writ/v1"
)

const (
	replayedHeader = "Idempotency-Replayed"
	tenantHeader   = "Writ-Tenant"
	plainJSON      = "application/json"
	problemJSON    = "application/problem+json"
)

type object = map[string]any

// outcome is the JSON body of every response about a command. With Title and Status set, it is a problem
// document as in RFC 9457.
type outcome struct {
	Title       string            `json:"title,omitempty"`
	Status      int               `json:"status,omitempty"`
	State       string            `json:"state,omitempty"`
	Executed    string            `json:"executed"` // yes, no or unknown
	Replayed    bool              `json:"replayed"`
	NotCompared bool              `json:"not_compared,omitempty"`
	Rejected    bool              `json:"rejected,omitempty"`
	Reason      string            `json:"reason,omitempty"`
	Detail      string            `json:"detail,omitempty"`
	Metadata    map[string]string `json:"metadata,omitempty"`
	Reply       any               `json:"reply,omitempty"`
	Version     uint64            `json:"version,omitempty"`
	AcceptedAt  time.Time         `json:"accepted_at,omitzero"`

	release func() // returns the memory of the reply; it may be nil
}

// written must be called once the outcome, which may be nil, has been written.
func (o *outcome) written() {
	if o != nil && o.release != nil {
		o.release()
	}
}

// withStatus makes an outcome a problem document.
func (o outcome) withStatus(status int) outcome {
	o.Title, o.Status = http.StatusText(status), status
	return o
}

// httpStatus returns the status of a response that has only this outcome.
func (o outcome) httpStatus() int { return cmp.Or(o.Status, http.StatusOK) }

// reading is the JSON body of the response to a read. It has a State, or the Reply to a query.
type reading struct {
	AgeSeconds *float64 `json:"age_seconds,omitempty"`
	LogIndex   *uint64  `json:"log_index,omitempty"`
	Reply      *any     `json:"reply,omitempty"`
	State      *any     `json:"state,omitempty"`
	Version    uint64   `json:"version"`
	Exists     *bool    `json:"exists,omitempty"`
}

func (a *API) outcomeOf(kind string, as encoding, res *writv1.SubmitResponse) outcome {
	o := outcome{Executed: "yes", Replayed: res.GetReplayed(), NotCompared: res.GetNotCompared(), Reply: a.encoded(kind, as, res.GetReply()), Version: res.GetVersion()}
	if at := res.GetAcceptedAt(); at != nil {
		o.AcceptedAt = at.AsTime()
	}
	if r := rpc.RejectionOf(res); r != nil {
		o.Executed, o.Rejected, o.Reason, o.Detail, o.Metadata = "no", true, r.Reason, r.Message, r.Details()
		if model.Unfinished(r.Reason) {
			o.Executed = "unknown"
		}
	}
	return o
}

// messageJSON returns a kind's message as JSON. If this node cannot decode the message, it returns the raw bytes. It
// must not fail, because the command has already been executed.
func (a *API) messageJSON(kind string, packed *anypb.Any) any {
	if packed == nil {
		return nil
	}
	// Use the history only for a removed message. A client of the current version expects no removed fields.
	current := a.cfg.Registry.Types(kind)
	candidates := []stored.Types{{Types: current}, stored.TypesOf(a.cfg.Registry, kind)}
	if name := packed.MessageName(); current.Own(name) == nil && name.Parent() != "google.protobuf" {
		candidates = candidates[1:]
	}
	for _, types := range candidates {
		if text, err := types.Text(packed, protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}); err == nil {
			return text
		}
	}
	return rawMessage(packed)
}

// rejectionStatus returns the HTTP status for a handler's rejection. The default is 402, which payment APIs
// use for a valid request that failed. It never returns 409 or 422, because those report problems with the
// idempotency key, and clients retry after 409.
func rejectionStatus(r *model.Rejection) int {
	if model.Unfinished(r.Reason) { // not a rejection: the command may have taken effect
		return http.StatusGone
	}
	switch r.Code {
	case model.NotFound:
		return http.StatusNotFound
	case model.PermissionDenied:
		return http.StatusForbidden
	case model.AlreadyExists, model.FailedPrecondition, model.OutOfRange:
	}
	return http.StatusPaymentRequired
}

// statusOf maps an error's reason to an HTTP status, and to the value of the response's field "executed",
// which tells the client whether its command was executed.
func statusOf(reason model.Reason) (status int, executed string) {
	switch reason {
	case model.Invalid:
		return http.StatusBadRequest, "no"
	case model.Unauthenticated:
		return http.StatusUnauthorized, "no"
	case model.Denied:
		return http.StatusForbidden, "no"
	case model.InFlight:
		return http.StatusConflict, "unknown"
	case model.NotYet: // not 503, which would make a proxy take the node out of service
		return http.StatusConflict, "no"
	case model.Cancelled:
		return http.StatusGone, "no"
	case model.Expired:
		return http.StatusGone, "unknown"
	case model.VersionMismatch:
		return http.StatusPreconditionFailed, "no"
	case model.TooLarge:
		return http.StatusRequestEntityTooLarge, "no"
	case model.KeyReused:
		return http.StatusUnprocessableEntity, "no"
	case model.Overloaded:
		return http.StatusTooManyRequests, "no"
	case model.HandlerPanic:
		return http.StatusInternalServerError, "no"
	case model.NotExecuted:
		return http.StatusServiceUnavailable, "no"
	case model.OutcomeUnknown:
	}
	return http.StatusGatewayTimeout, "unknown"
}

// statusError is an error with a more specific HTTP status than its reason would give.
type statusError struct {
	status int
	error
}

func (e *statusError) Unwrap() error { return e.error }

func invalid(status int, format string, args ...any) error {
	return &statusError{status, model.Errorf(model.Invalid, format, args...)}
}

// unansweredError wraps the error of a request that looks up or cancels an earlier command. The response must
// then say "executed": "unknown", because that field describes the earlier command and not this request. If
// it said "no", the client might wrongly send the command again with a new key.
type unansweredError struct{ error }

func (e unansweredError) Unwrap() error { return e.error }

func refusalOf(r *http.Request, err error) error {
	_, path := splitPath(r)
	if rt, _, _ := findRoute(path); rt.keyed && !rt.body {
		return unansweredError{err}
	}
	return err
}

// problemOf returns an error as a gRPC client would see it. It converts the error to a gRPC status and back,
// which truncates long texts and adds the default retry delay.
func problemOf(err error) *model.Error {
	e, ok := errors.AsType[*model.Error](rpc.FromStatus(context.Background(), rpc.ToStatus(err), true))
	if !ok || model.ReasonOf(err) == "" {
		return model.Errorf(model.OutcomeUnknown, "the call ended before its outcome was known: retry with the same key")
	}
	return e
}

func refuse(w http.ResponseWriter, err error) {
	o, retryAfter := refusalFor(err)
	if retryAfter > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(retryAfter))
	}
	write(w, o.Status, o)
}

// refusalFor returns the problem document of an error, and the seconds to wait before a retry.
func refusalFor(err error) (o outcome, retryAfter int) {
	e := problemOf(err)
	status, executed := statusOf(e.Reason)
	if exact, ok := errors.AsType[*statusError](err); ok {
		status = exact.status
	}
	// Only the retry of a command that may have been executed expects a tenant.
	if _, ok := errors.AsType[unansweredError](err); ok || e.Details[rpc.ExpectedTenantDetail] != "" {
		executed = "unknown"
	}
	o = outcome{Executed: executed, Reason: string(e.Reason), Detail: e.Message, Metadata: e.Details}
	return o.withStatus(status), int(math.Ceil(e.RetryAfter.Seconds()))
}

func write(w http.ResponseWriter, status int, v any) {
	body, err := json.Marshal(v)
	if err != nil {
		refuse(w, err)
		return
	}
	h := w.Header()
	h.Set("Content-Type", plainJSON)
	if status != http.StatusOK {
		h.Set("Content-Type", problemJSON)
	}
	h.Set("Content-Length", strconv.Itoa(len(body)+1))
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	_, _ = w.Write(append(body, '\n')) // the client may be gone
}
