package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"writ/actors/apps/stored"
	"writ/base/model"
	writv1 "writ/proto/writ/v1"
)

const eventStream = "text/event-stream"

// watch streams changes as server-sent events. Each event's id is its cursor, so that a browser resumes
// automatically.
func (a *API) watch(w http.ResponseWriter, r *http.Request, s search) error {
	// Detach the stream from the request's deadline, because a stream must outlive callTimeout. Once that
	// deadline has passed, a disconnected client is detected only by the next write.
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	defer context.AfterFunc(r.Context(), func() {
		if errors.Is(r.Context().Err(), context.Canceled) {
			cancel()
		}
	})()
	control, begun := http.NewResponseController(w), false
	event := func(head string, data any) error {
		if !begun {
			_ = control.SetReadDeadline(time.Time{})
			setStreamHeaders(w.Header(), eventStream)
			begun = true
		}
		_ = control.SetWriteDeadline(time.Now().Add(callTimeout))
		return cmp.Or(writeEvent(w, head, data), control.Flush())
	}
	req := &writv1.WatchRequest{Kind: s.kind, Id: s.Get("id"), Cursor: cmp.Or(r.Header.Get("Last-Event-ID"), s.Get("cursor")), Existing: s.flag("existing")}
	err := a.cfg.Catalog.Changes(ctx, req, func(batch *writv1.WatchResponse) error {
		release, err := a.reserve(ctx, a.conversionOf(s.owner(), s.encoding(), messagesOf(batch.GetEntities(), (*writv1.Entity).GetState)...))
		if err != nil {
			return err
		}
		defer release()
		return event("id: "+batch.GetCursor(), stored.Changes{Entities: a.entitiesJSON(s, batch.GetEntities()), Cursor: batch.GetCursor(), CaughtUp: batch.GetCaughtUp()})
	})
	if !begun {
		return err
	}
	if e, ok := errors.AsType[*model.Error](err); ok {
		_ = event("event: end", object{"reason": e.Reason, "detail": e.Message}) // the client may be gone
	}
	return nil
}

func setStreamHeaders(h http.Header, contentType string) {
	h.Set("Content-Type", contentType)
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("X-Accel-Buffering", "no") // otherwise nginx buffers the events
}

func writeEvent(w io.Writer, head string, data any) error {
	text, err := json.Marshal(data)
	if err == nil {
		_, err = fmt.Fprintf(w, "%s\ndata: %s\n\n", head, text)
	}
	return err
}

// askToReconnect handles a request for server-sent events that was refused with a temporary error. It responds
// with status 200 and an "end" event, and reports whether it did. A browser's EventSource reconnects when a
// stream ends, but gives up for good after any status other than 200.
func (a *API) askToReconnect(w http.ResponseWriter, r *http.Request, err error) bool {
	if CallName(r) != "watch" || !strings.Contains(strings.ToLower(strings.Join(r.Header.Values("Accept"), ",")), eventStream) {
		return false
	}
	e := problemOf(err)
	if status, _ := statusOf(e.Reason); status != http.StatusTooManyRequests && status < http.StatusInternalServerError {
		return false
	}
	// Call admit to set the CORS headers, because the request may have been refused before they were set.
	if a.cfg.Browsers.admit(w, r) != nil {
		return false
	}
	head := fmt.Sprintf("event: end\nretry: %d", max(e.RetryAfter, time.Second).Milliseconds())
	if cursor := r.Header.Get("Last-Event-ID"); cursor != "" {
		head += "\nid: " + cursor // an event without an id may reset the client's position
	}
	setStreamHeaders(w.Header(), eventStream)
	_ = writeEvent(w, head, object{"reason": e.Reason, "detail": e.Message}) // the client may be gone
	return true
}
