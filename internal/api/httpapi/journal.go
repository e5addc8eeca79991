package httpapi

import (
	"net/http"
	"strconv"

	"writ/actors/apps/stored"
	"writ/base/model"
	writv1 "writ/proto/writ/v1"
)

func (a *API) journal(w http.ResponseWriter, r *http.Request, s search) error {
	from, _ := strconv.ParseUint(s.Get("from_sequence"), 10, 64) // already validated
	res, err := a.cfg.Catalog.ReadJournal(r.Context(), &writv1.ReadJournalRequest{
		Entity: &writv1.EntityRef{Kind: s.kind, Id: s.Get("id")}, Journal: s.Get("journal"), Cursor: s.Get("cursor"), FromSequence: from, PageSize: s.number("page_size"),
	})
	release, refusal := a.reserveForPage(r.Context(), s, messagesOf(res.GetEntries(), (*writv1.JournalEntry).GetEvent))
	if refusal != nil {
		return refusal
	}
	defer release()
	page := stored.JournalPage{Entries: []stored.JournalEntry{}, Cursor: res.GetCursor(), First: res.GetFirstSequence(), Last: res.GetLastSequence()}
	for _, e := range res.GetEntries() {
		page.Entries = append(page.Entries, stored.JournalEntry{
			Sequence: e.GetSequence(), Time: e.GetTime().AsTime(), Version: e.GetVersion(), Event: a.encoded(s.kind, s.encoding(), e.GetEvent()), Cursor: e.GetCursor(),
		})
	}
	return found(w, r, err, page)
}

func (a *API) projection(w http.ResponseWriter, r *http.Request, s search) error {
	res, err := a.cfg.Catalog.GetProjection(r.Context(), &writv1.GetProjectionRequest{Kind: s.kind})
	return found(w, r, err, stored.ProjectionOf(res))
}

// offered reports whether the route applies to a kind. The journal route needs a kind with a journal, and the
// projection route needs a read model.
func (rt kindRoute) offered(def *model.Definition) bool {
	return (rt.name != "journal" || len(def.Journals()) > 0) && (rt.name != "projection" || len(def.Projections()) > 0)
}

// content returns the schema of the data that a route returns for a kind. For the journal route, that data is
// the events of the kind's journals. For any other route, it is the kind's state.
func (s schemas) content(def *model.Definition, rt kindRoute) object {
	if rt.name != "journal" {
		return s.message(def.NewState().ProtoReflect().Descriptor())
	}
	var events []object
	for _, j := range def.Journals() {
		events = append(events, s.message(j.Type.Descriptor()))
	}
	if len(events) == 1 {
		return events[0]
	}
	return object{"anyOf": events}
}
