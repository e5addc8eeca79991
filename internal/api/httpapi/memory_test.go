package httpapi_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/apipb"

	"writ/actors/account"
	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gateway"
	"writ/internal/api/httpapi"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// listLeader is a leader whose states and replies are long lists. Only the key "used" has an outcome.
type listLeader struct {
	list  *anypb.Any
	reads atomic.Int64
}

func (l *listLeader) Route(_ context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	executed := &writv1.SubmitResponse{Reply: l.list, Replayed: req.GetOutcome() != nil}
	switch {
	case req.GetRead() != nil:
		l.reads.Add(1)
		return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Read{Read: &writv1.ReadResponse{State: l.list}}}, nil
	case req.GetSubmit() != nil:
		return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Submit{Submit: executed}}, nil
	}
	res := &writv1.OutcomeResponse{State: writv1.OutcomeResponse_NEVER_SEEN}
	if req.GetOutcome().GetIdempotencyKey() == "used" {
		res.State, res.Outcome = writv1.OutcomeResponse_EXECUTED, executed
	}
	return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Outcome{Outcome: res}}, nil
}

// listCatalog is a catalog whose pages have one long list.
type listCatalog struct {
	gateway.Catalog
	list *anypb.Any
}

func (c listCatalog) List(context.Context, string, *writv1.ListRequest) (*writv1.ListResponse, error) {
	return &writv1.ListResponse{Entities: []*writv1.Entity{{State: c.list}}}, nil
}

func (c listCatalog) Show(context.Context, string, *writv1.ShowRequest) (*writv1.ShowResponse, error) {
	return &writv1.ShowResponse{Entries: []*writv1.ShowResponse_Entry{{Value: c.list}}}, nil
}

func (c listCatalog) ReadJournal(context.Context, string, *writv1.ReadJournalRequest) (*writv1.ReadJournalResponse, error) {
	return &writv1.ReadJournalResponse{Entries: []*writv1.JournalEntry{{Event: c.list}}}, nil
}

// listAPI is an API in front of a listLeader. Each reservation is announced on asked, and granted through grants.
type listAPI struct {
	listLeader
	handler       http.Handler
	asked, grants chan struct{}
	held          atomic.Int64
}

func newListAPI(t *testing.T, elements int) *listAPI {
	t.Helper()
	a := &listAPI{asked: make(chan struct{}, 100), grants: make(chan struct{})}
	a.list, _ = anypb.New(&apipb.Api{Methods: slices.Repeat([]*apipb.Method{{Name: strings.Repeat("x", 100)}}, elements)}) // it always encodes
	registry, err := model.NewRegistry(account.Kinds()...)
	if err != nil {
		t.Fatal(err)
	}
	limits := rpc.DefaultLimits()
	limits.Command, limits.Message, limits.InFlightBytes = 100_000, 1<<20, 1<<20
	service, err := gateway.NewEntityService(gateway.EntityConfig{
		Registry: registry, Credentials: auth.OpenCredentials(), Limits: limits, Logger: slog.New(slog.DiscardHandler), Forwarder: a,
	})
	if err != nil {
		t.Fatal(err)
	}
	reserve := func(_ context.Context, _ model.Ref, bytes int64) (func(), error) {
		a.asked <- struct{}{}
		<-a.grants
		a.held.Add(bytes)
		return func() { a.held.Add(-bytes) }, nil
	}
	catalog := gateway.NewCatalogService(service, listCatalog{list: a.list})
	a.handler = httpapi.New(httpapi.Config{Service: service, Catalog: catalog, Registry: registry, Limits: limits, Reserve: reserve}).Server(httpapi.Port{Commands: true}).Handler
	return a
}

// heldWriter notes how much memory is reserved while the response is written.
type heldWriter struct {
	*httptest.ResponseRecorder
	api  *listAPI
	held int64
}

func (w *heldWriter) Write(p []byte) (int, error) {
	w.held = w.api.held.Load()
	return w.ResponseRecorder.Write(p)
}

func (a *listAPI) call(t *testing.T, method, path, key, body string) *heldWriter {
	t.Helper()
	w, r := &heldWriter{ResponseRecorder: httptest.NewRecorder(), api: a}, httptest.NewRequestWithContext(t.Context(), method, "http://127.0.0.1/v1/account"+path, strings.NewReader(body))
	r.Header.Set("Idempotency-Key", key)
	a.handler.ServeHTTP(w, r)
	return w
}

func TestLargeAnswersHoldMemoryUntilTheyAreWritten(t *testing.T) {
	t.Parallel()
	a := newListAPI(t, 1000)
	close(a.grants)
	for _, c := range [][2]string{
		{http.MethodGet, "/a"},
		{http.MethodGet, "/a?encoding=protobuf"},
		{http.MethodPost, "/a/Deposit"},
		{http.MethodGet, "/a/Deposit/outcome"},
		{http.MethodGet, "?states=true"},
		{http.MethodGet, ":show?id=a&table=t"},
		{http.MethodGet, ":journal?id=a"},
	} {
		if w := a.call(t, c[0], c[1], "used", "{}"); w.Code != http.StatusOK || w.held < 2*int64(w.Body.Len()) || a.held.Load() != 0 {
			t.Errorf("%v: status %d with %d bytes, which held %d and have left %d", c, w.Code, w.Body.Len(), w.held, a.held.Load())
		}
	}
	small := newListAPI(t, 20)
	if w := small.call(t, http.MethodGet, "/a", "", ""); w.Code != http.StatusOK || len(small.asked) > 0 {
		t.Errorf("a small answer has status %d, and %d reservations", w.Code, len(small.asked))
	}
}

// Two states fit into the limit on the answers that wait. Further reads wait without theirs, and none is refused.
func TestWaitingReadsHoldFewStates(t *testing.T) {
	t.Parallel()
	const reads = 5
	a := newListAPI(t, 4000)
	var calls sync.WaitGroup
	for range reads {
		calls.Go(func() {
			if w := a.call(t, http.MethodGet, "/a", "", ""); w.Code != http.StatusOK || strings.Count(w.Body.String(), "xxx\"") != 4000 {
				t.Errorf("status %d: %.200s", w.Code, w.Body)
			}
		})
		<-a.asked
	}
	if w := a.call(t, http.MethodGet, "?states=true", "", ""); w.Code != http.StatusTooManyRequests { // it cannot search again
		t.Errorf("a list has status %d: %.200s", w.Code, w.Body)
	}
	close(a.grants)
	calls.Wait()
	if again := a.reads.Load() - reads; again != reads-2 {
		t.Errorf("%d reads were repeated", again)
	}
}

func TestRetryThatIsTooLargeToDecodeGetsItsOutcome(t *testing.T) {
	t.Parallel()
	a, body := newListAPI(t, 1), `{"a":[`+strings.Repeat("0,", 10_000)+`0]}`
	if w := a.call(t, http.MethodPost, "/a/Deposit", "new", body); w.Code != http.StatusRequestEntityTooLarge {
		t.Errorf("a new command: %d %s", w.Code, w.Body)
	}
	if w := a.call(t, http.MethodPost, "/a/Deposit", "used", body); w.Code != http.StatusOK || !strings.Contains(w.Body.String(), `"replayed":true,"not_compared":true`) {
		t.Errorf("a retry: %d %s", w.Code, w.Body)
	}
}
