package httpapi

import (
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/stored"
	"writ/base/model"
	"writ/base/rpc"
	writv1 "writ/proto/writ/v1"
)

// kindRoute is a GET route that consists of /v1/{kind} and an optional suffix, such as ":count". A suffix
// begins with a colon, which cannot occur in a kind's name. A slash would be ambiguous, because "/count"
// could also name an entity with the id "count".
type kindRoute struct {
	name, suffix, summary string
	parameters            []string
	serve                 func(*API, http.ResponseWriter, *http.Request, search) error
}

func kindRoutes() []kindRoute {
	selection := []string{"prefix", "index", "value", "from", "to", "deleted", "partial", "stale"}
	return []kindRoute{
		{"list", "", "List entities, one page at a time", slices.Concat(selection, []string{"states", "page_size", "page_token", encodingParameter}), (*API).list},
		{"count", ":count", "Count entities", selection, (*API).countEntities},
		{"show", ":show", "Show an entity and its recent history", []string{"id", "limit", "stale", "table", "table_from"}, (*API).show},
		{"watch", ":watch", "Follow changes, as server-sent events", []string{"id", "cursor", "existing", encodingParameter}, (*API).watch},
		{"journal", ":journal", "Read an entity's journal, one page at a time", []string{"id", "journal", "cursor", "from_sequence", "page_size", encodingParameter}, (*API).journal},
		{"projection", ":projection", "Show the revision and the rebuild of a read model", nil, (*API).projection},
	}
}

// kindParameter returns the type and the description of a URL query parameter of the /v1/{kind} routes.
func kindParameter(name string) (typ, text string) {
	p := map[string][2]string{
		"prefix":          {"string", "Select ids with this prefix."},
		"index":           {"string", "An index of the kind."},
		"value":           {"string", "Select this index value."},
		"from":            {"string", "Lower bound of the index value, inclusive."},
		"to":              {"string", "Upper bound of the index value, exclusive."},
		"deleted":         {"boolean", "Deleted entities too."},
		"partial":         {"boolean", "Return results even if the index is incomplete."},
		"stale":           {"boolean", "Let any replica answer."},
		"states":          {"boolean", "Include the entities' states."},
		"page_size":       {"integer", "Maximum length of the page: 100 by default, at most 10,000."},
		"page_token":      {"string", "The next_page_token of the previous page; the last page has none."},
		"id":              {"string", "The id of one entity."},
		"limit":           {"integer", "Maximum length of each list: 20 by default, at most 1,000."},
		"cursor":          {"string", "Resume after the event or entry with this cursor. In a stream, the Last-Event-ID header takes precedence."},
		"journal":         {"string", "The name of the journal, if the kind has more than one."},
		"from_sequence":   {"integer", "Without a cursor: start at this entry, and not at the oldest that is left."},
		"existing":        {"boolean", "Without a cursor: start with all existing entities."},
		encodingParameter: {"string", encodingText},
		"table":           {"string", "Also return the entries of this table. It needs the permission view."},
		"table_from":      {"string", "The first key to return, such as the next_key of the previous page."},
	}[name]
	return p[0], p[1]
}

// search holds the validated parameters of a GET request on a kind, such as a request to list or count its
// entities.
type search struct {
	tenant, kind string
	url.Values
}

func (a *API) ofKind(w http.ResponseWriter, r *http.Request, tenant, path string) error {
	path, _ = url.PathUnescape(path) // the server has checked the escapes
	kind, _, _ := strings.Cut(path, ":")
	all := kindRoutes()
	i := slices.IndexFunc(all, func(rt kindRoute) bool { return kind+rt.suffix == path })
	if i < 0 {
		return invalid(http.StatusNotFound, "there is nothing at this path: a kind may be followed by :count, :show, :watch, :journal or :projection")
	}
	if _, err := a.kind(kind); err != nil {
		return err
	}
	values, err := checkedParameters(r.URL.RawQuery, all[i].parameters, checkKindParameter)
	if err != nil {
		return err
	}
	return all[i].serve(a, w, r, search{tenant, kind, values})
}

func checkKindParameter(name, text string) error {
	_, noFlag := strconv.ParseBool(text)
	_, noNumber := strconv.ParseUint(text, 10, 32)
	if name == "from_sequence" {
		_, noNumber = strconv.ParseUint(text, 10, 64)
	}
	switch typ, _ := kindParameter(name); {
	case typ == "boolean" && noFlag != nil:
		return errors.New("write true or false")
	case typ == "integer" && noNumber != nil:
		return errors.New("write a whole number")
	case !utf8.ValidString(text):
		return errors.New("it is not UTF-8")
	case name == encodingParameter:
		return checkEncoding(text)
	case name == "id" && text == "":
		return errors.New("it is empty")
	}
	return nil
}

func (s search) flag(name string) bool {
	set, _ := strconv.ParseBool(s.Get(name))
	return set
}

func (s search) encoding() encoding { return encoding(s.Get(encodingParameter)) }

func (s search) number(name string) uint32 {
	n, _ := strconv.ParseUint(s.Get(name), 10, 32)
	return uint32(n)
}

func (s search) consistency() writv1.Consistency {
	if s.flag("stale") {
		return writv1.Consistency_STALE
	}
	return writv1.Consistency_LINEARIZABLE
}

func (s search) selection() *writv1.Selection {
	sel := &writv1.Selection{
		Kind: s.kind, Prefix: s.Get("prefix"), Index: s.Get("index"), From: s.Get("from"), To: s.Get("to"), Deleted: s.flag("deleted"), Partial: s.flag("partial"),
	}
	if s.Has("value") {
		sel.Value = new(s.Get("value"))
	}
	return sel
}

func (a *API) entitiesJSON(s search, list []*writv1.Entity) []stored.Entity {
	entities := make([]stored.Entity, len(list))
	for i, e := range list {
		entities[i] = stored.Entity{ID: e.GetId(), Version: e.GetVersion(), Deleted: e.GetDeleted(), IndexValue: e.GetIndexValue(), State: a.encoded(s.kind, s.encoding(), e.GetState())}
	}
	return entities
}

func (a *API) list(w http.ResponseWriter, r *http.Request, s search) error {
	res, err := a.cfg.Catalog.List(r.Context(), &writv1.ListRequest{
		Selection: s.selection(), Consistency: s.consistency(), States: s.flag("states"), PageSize: s.number("page_size"), PageToken: s.Get("page_token"),
	})
	release, refusal := a.reserveForPage(r.Context(), s, messagesOf(res.GetEntities(), (*writv1.Entity).GetState))
	if refusal != nil {
		return refusal
	}
	defer release()
	return found(w, r, err, stored.Page{
		Entities: a.entitiesJSON(s, res.GetEntities()), Next: res.GetNextPageToken(), Age: res.GetAge().AsDuration().Seconds(), Unindexed: res.GetUnindexed(),
	})
}

func (a *API) countEntities(w http.ResponseWriter, r *http.Request, s search) error {
	res, err := a.cfg.Catalog.Count(r.Context(), &writv1.CountRequest{Selection: s.selection(), Consistency: s.consistency()})
	return found(w, r, err, stored.Count{Count: res.GetCount(), Age: res.GetAge().AsDuration().Seconds(), Unindexed: res.GetUnindexed()})
}

func (a *API) show(w http.ResponseWriter, r *http.Request, s search) error {
	res, err := a.cfg.Catalog.Show(r.Context(), &writv1.ShowRequest{
		Entity: &writv1.EntityRef{Kind: s.kind, Id: s.Get("id")}, Consistency: s.consistency(), Limit: s.number("limit"),
		Table: s.Get("table"), TableFrom: stored.ParseKey(s.Get("table_from")),
	})
	release, refusal := a.reserveForPage(r.Context(), s, append(messagesOf(res.GetEntries(), (*writv1.ShowResponse_Entry).GetValue), res.GetEntity().GetState()))
	if refusal != nil {
		return refusal
	}
	defer release()
	h := stored.CommandHistoryOf(res, a.messageJSON(s.kind, res.GetEntity().GetState()))
	h.Entries = stored.EntriesOf(res, func(value *anypb.Any) any { return a.messageJSON(s.kind, value) })
	return found(w, r, err, h)
}

func found(w http.ResponseWriter, r *http.Request, err error, answer any) error {
	switch {
	case err == nil:
		write(w, http.StatusOK, answer)
	case r.Context().Err() != nil:
		return model.Errorf(model.NotExecuted, "no answer came within %v: retry, or ask for less", callTimeout)
	}
	return rpc.FromStatus(r.Context(), err, true)
}
