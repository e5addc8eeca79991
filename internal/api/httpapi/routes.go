package httpapi

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"writ/base/commandjson"
	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gateway"
	writv1 "writ/proto/writ/v1"
)

// route describes one endpoint of the HTTP API for entities. The same table of routes is used to serve
// requests and to generate the OpenAPI description.
type route struct {
	name, summary string
	// path is the part after /v1/{kind}/{id}. In it, * is the name of a command or query.
	method, path string
	parameters   []string
	// keyed is true if the path names a command, in which case the request has an idempotency key. The field
	// body is true if the request's body holds the message that the path names.
	keyed, body bool
	serve       func(*API, http.ResponseWriter, *http.Request, *call) error
}

// routes returns the table of routes. It is built once, because each request consults it several times.
var routes = sync.OnceValue(newRoutes) //nolint:gochecknoglobals // it never changes

func newRoutes() []route {
	read, issued := []string{"min_version", "stale", "wait", encodingParameter}, []string{"issued_at"}
	return []route{
		{"read", "Read the state", http.MethodGet, "", read, false, false, (*API).read},
		{"query", "Ask a query", http.MethodPost, "/*/query", read, false, true, (*API).read},
		submitRoute(),
		{"outcome", "Ask what became of a key", http.MethodGet, "/*/outcome", issued, true, false, (*API).outcome},
		{"cancel", "Make sure that a key is never executed", http.MethodPost, "/*/cancel", []string{"issued_at", "wait"}, true, false, (*API).cancel},
	}
}

func submitRoute() route {
	return route{"submit", "Send a command, once for each key", http.MethodPost, "/*", []string{"issued_at", "if_version", "no_wait", "wait", encodingParameter}, true, true, (*API).submit}
}

// messages returns the names of the kind's commands or queries, whichever this route serves, and a function
// that finds their handlers. These names can replace the * in the route's path.
func (rt route) messages(def *model.Definition) (names []string, find func(string) *model.Handler) {
	if rt.keyed {
		return def.Commands(), def.Command
	}
	return def.Queries(), def.Query
}

// call is a request that has been validated, except for its body.
type call struct {
	options
	caller  auth.Identity
	key     string
	entity  *writv1.EntityRef
	message string         // the full name of the command or query; empty for a read of the state
	handler *model.Handler // nil for a read of the state, and for a command that has been removed
	// refusal is set if the command cannot be executed. It is the answer unless the key has an outcome.
	refusal error
}

// envelope is what a call says besides its path and its body. It is a request, or a line of a batch.
type envelope interface {
	options(rt route) (options, error)
	key(optional bool) (string, error)
}

// requestEnvelope is the envelope of a request with one call.
type requestEnvelope struct{ *http.Request }

func (r requestEnvelope) options(rt route) (options, error) {
	if err := checkConditions(r.Request, rt); err != nil {
		return options{}, err
	}
	return optionsOf(r.URL.RawQuery, rt.parameters)
}

func (r requestEnvelope) key(optional bool) (string, error) { return keyOf(r.Header, optional) }

const paths = "commands go to POST /v1/{kind}/{id}/{command}, reads to GET /v1/{kind}/{id}, with a / in an id written as %2F; GET /v1/openapi.json lists all calls"

// client serves a request of the client API. path is the part after /v1/, still escaped.
func (a *API) client(w http.ResponseWriter, r *http.Request, path string) error {
	if err := a.cfg.Browsers.admit(w, r); err != nil {
		return err
	}
	if r.Method == http.MethodOptions { // a CORS preflight carries no token
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	ctx, id, err := a.authenticate(w, r)
	if err != nil {
		return err
	}
	if path == "" && r.Method == http.MethodGet {
		write(w, http.StatusOK, object{"tenant": id.Tenant})
		return nil
	}
	if path == "openapi.json" && r.Method == http.MethodGet {
		write(w, http.StatusOK, a.describe())
		return nil
	}
	if path == leadersPath {
		return a.leaders(w, r, id.Tenant)
	}
	if path == batchPath {
		return a.batch(w, r.WithContext(ctx), id.Tenant)
	}
	if r.Method == http.MethodGet && path != "" && !strings.Contains(path, "/") {
		return a.ofKind(w, r.WithContext(ctx), id.Tenant, path)
	}
	rt, parts, found := findRoute(path)
	if !found {
		return invalid(http.StatusNotFound, "there is nothing at this path: %s", paths)
	}
	if r.Method != rt.method {
		w.Header().Set("Allow", rt.method)
		return invalid(http.StatusMethodNotAllowed, "this path takes %s: %s", rt.method, paths)
	}
	c, err := a.resolve(requestEnvelope{r}, rt, parts)
	if err != nil {
		return err
	}
	c.caller = id
	c.echo(w.Header())
	if c.wait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.wait)
		defer cancel()
	}
	if err := a.shed(ctx, c); err != nil {
		return err
	}
	return rt.serve(a, w, r.WithContext(ctx), c)
}

// shed returns an error if the node is too busy for a call.
func (a *API) shed(ctx context.Context, c *call) error {
	deadline, _ := ctx.Deadline()
	return a.cfg.Service.Shed(model.Ref{Tenant: c.caller.Tenant, Kind: c.entity.GetKind(), ID: c.entity.GetId()}, c.key, deadline)
}

// findRoute returns the route of a path, and the path's unescaped segments: the kind, the id and the rest.
func findRoute(path string) (route, []string, bool) {
	parts, shape := strings.Split(path, "/"), ""
	for i, part := range parts {
		parts[i], _ = url.PathUnescape(part) // the server has checked the escapes
	}
	if len(parts) > 2 {
		shape = strings.Join(append([]string{"/*"}, parts[3:]...), "/")
	}
	all := routes()
	i := slices.IndexFunc(all, func(rt route) bool { return rt.path == shape })
	if len(parts) < 2 || i < 0 {
		return route{}, nil, false
	}
	return all[i], parts, true
}

// kind returns the definition of a kind, or an error with the status 404 if it does not exist.
func (a *API) kind(name string) (*model.Definition, error) {
	def, err := a.cfg.Registry.Find(name)
	if err != nil && problemOf(err).Reason == model.Invalid {
		return nil, &statusError{http.StatusNotFound, err}
	}
	return def, err
}

// deployed reports whether a kind belongs to a deployed app. Before this node refuses a request to such a
// kind, it must call catchUp, which waits until the node has the latest deploy, and then check the request
// again. The reason is that another node may already have executed the request under a newer version of the
// app.
func (a *API) deployed(kind string) bool {
	def := a.cfg.Registry.Kind(kind)
	return def != nil && def.App != "" && a.cfg.Registry.CatchUp != nil
}

func (a *API) catchUp() error { return a.cfg.Registry.CatchUp() }

// resolve validates a call. parts are the segments of its path.
func (a *API) resolve(e envelope, rt route, parts []string) (*call, error) {
	c, err := a.check(e, rt, parts)
	if err != nil && a.deployed(parts[0]) {
		if err = a.catchUp(); err == nil {
			c, err = a.check(e, rt, parts)
		}
	}
	if err != nil {
		c = a.removed(e, rt, parts, err)
		if c == nil {
			return nil, err
		}
	}
	return c, nil
}

func (a *API) check(e envelope, rt route, parts []string) (*call, error) {
	c := &call{entity: &writv1.EntityRef{Kind: parts[0], Id: parts[1]}}
	def, err := a.kind(parts[0])
	if err != nil {
		return nil, err
	}
	if c.options, err = e.options(rt); err != nil || len(parts) == 2 {
		return c, err
	}
	names, find := rt.messages(def)
	name, err := commandjson.FullName(parts[2], names)
	if err != nil {
		if query, notOne := commandjson.FullName(parts[2], def.Queries()); notOne == nil {
			return nil, invalid(http.StatusNotFound, "%v; %s is a query: send it to POST /v1/%s/{id}/%s/query", err, query, def.Name(), parts[2])
		}
		return nil, invalid(http.StatusNotFound, "%v", err)
	}
	c.message, c.handler = name, find(name)
	if rt.keyed {
		if err := c.handler.Admit(model.Caller{}); err != nil {
			return nil, err
		}
		c.key, err = e.key(c.handler.AtLeastOnce)
	}
	return c, err
}

// checkConditions refuses HTTP's conditional headers, because ignoring them would execute a conditional request
// unconditionally. Caches add If-None-Match to reads, where ignoring it is harmless.
func checkConditions(r *http.Request, rt route) error {
	switch isCommand := rt.keyed && rt.body; {
	case r.Header.Get("If-Match") != "":
		return model.Errorf(model.Invalid, "If-Match is not used here: give the parameter if_version")
	case r.Header.Get("If-None-Match") != "" && isCommand:
		return model.Errorf(model.Invalid, "If-None-Match is not used here: if_version=0 executes a command only if its entity has had no message, not even a rejected one; to create an entity once, let its handler check whether it exists")
	}
	return nil
}

// removed returns the call for a refused request if its command, or its kind, has been removed. Otherwise it
// returns nil.
func (a *API) removed(e envelope, rt route, parts []string, refusal error) *call {
	if exact, ok := errors.AsType[*statusError](refusal); !ok || exact.status != http.StatusNotFound || !rt.keyed {
		return nil
	}
	name, unknown := commandjson.FullName(parts[2], a.cfg.Registry.KeyedCommands(parts[0]))
	key, badKey := e.key(false)
	options, badOption := e.options(rt)
	if cmp.Or(unknown, badKey, badOption) != nil {
		return nil
	}
	return &call{options: options, key: key, entity: &writv1.EntityRef{Kind: parts[0], Id: parts[1]}, message: name, refusal: refusal}
}

// refused prefers the call's own refusal to that of the entity service, which has not seen the JSON.
func (c *call) refused(err error) error {
	if c.refusal != nil && model.ReasonOf(err) == model.Invalid {
		return c.refusal
	}
	return err
}

func (a *API) submit(w http.ResponseWriter, r *http.Request, c *call) error {
	o, err := a.execute(r.Context(), c, func() ([]byte, error) { return a.body(r) })
	if err != nil {
		return err
	}
	defer o.written()
	if o.Replayed {
		w.Header().Set(replayedHeader, "true")
	}
	write(w, o.httpStatus(), o)
	return nil
}

// execute authorizes a command, and then reads and executes it. A rejection is an outcome, not an error.
func (a *API) execute(ctx context.Context, c *call, body func() ([]byte, error)) (outcome, error) {
	if err := a.cfg.Service.Authorize(ctx, c.caller, gateway.Call{
		Method: "Submit", Permission: auth.Write, Entity: c.entity, Command: c.message,
	}); err != nil {
		return outcome{}, err
	}
	res, err := a.send(ctx, c, body)
	if err != nil {
		return outcome{}, err
	}
	release, err := a.reserveForReply(ctx, c, res)
	if err != nil {
		return outcome{}, err
	}
	o := a.outcomeOf(c.entity.GetKind(), c.encoding, res)
	o.release = release
	if rejection := rpc.RejectionOf(res); rejection != nil {
		o = o.withStatus(rejectionStatus(rejection))
	}
	return o, nil
}

// send reads a command, and sends it to its entity.
func (a *API) send(ctx context.Context, c *call, body func() ([]byte, error)) (*writv1.SubmitResponse, error) {
	command, err := a.message(ctx, c, body)
	if err != nil {
		return a.recall(ctx, c, err)
	}
	res, err := a.cfg.Service.SubmitAs(ctx, c.caller.Tenant, c.caller.Caller(), &writv1.SubmitRequest{
		Entity: c.entity, IdempotencyKey: c.key, Command: command, IssuedAt: c.issuedAt, IfVersion: c.ifVersion, NoWait: c.noWait,
	})
	if refusal := a.cfg.Service.Reauthorize(ctx, c.caller, auth.Write, c.entity.GetKind()); refusal != nil {
		return nil, refusal
	}
	return res, c.refused(err)
}

func (a *API) read(w http.ResponseWriter, r *http.Request, c *call) (err error) {
	req := &writv1.ReadRequest{Entity: c.entity, MinVersion: c.minVersion}
	if c.stale {
		req.Consistency = writv1.Consistency_STALE
	}
	if c.handler != nil {
		if req.Query, err = a.message(r.Context(), c, func() ([]byte, error) { return a.body(r) }); err != nil {
			return err
		}
	}
	res, release, err := a.readReserved(r.Context(), c, req)
	if err != nil {
		return err
	}
	defer release()
	answer := reading{State: new(a.encoded(c.entity.GetKind(), c.encoding, res.GetState())), Version: res.GetVersion(), Exists: res.Exists}
	if c.handler != nil {
		answer.State, answer.Reply = nil, answer.State
	}
	if c.stale {
		answer.LogIndex, answer.AgeSeconds = new(res.GetLogIndex()), new(res.GetAge().AsDuration().Seconds())
	}
	write(w, http.StatusOK, answer)
	return nil
}

func (a *API) outcome(w http.ResponseWriter, r *http.Request, c *call) error {
	return a.ask(r.Context(), w, c, a.cfg.Service.Outcome)
}

func (a *API) cancel(w http.ResponseWriter, r *http.Request, c *call) error {
	return a.ask(r.Context(), w, c, a.cfg.Service.Cancel)
}

func (a *API) ask(ctx context.Context, w http.ResponseWriter, c *call, ask func(context.Context, *writv1.OutcomeRequest) (*writv1.OutcomeResponse, error)) error {
	res, err := ask(ctx, &writv1.OutcomeRequest{
		Entity: c.entity, IdempotencyKey: c.key, CommandType: c.message, IssuedAt: c.issuedAt,
	})
	if err != nil {
		return c.refused(rpc.FromStatus(ctx, err, true))
	}
	release, err := a.reserveForReply(ctx, c, res.GetOutcome())
	if err != nil {
		return err
	}
	defer release()
	// Unless the key has an outcome or was cancelled, answer that it is unknown whether the command was
	// executed. A command with this key may still be in transit.
	answer := outcome{Executed: "unknown"}
	switch {
	case res.GetState() == writv1.OutcomeResponse_CANCELLED:
		answer.Executed = "no"
	case res.GetOutcome() != nil:
		answer = a.outcomeOf(c.entity.GetKind(), c.encoding, res.GetOutcome())
	}
	answer.State = res.GetState().String()
	write(w, http.StatusOK, answer)
	return nil
}
