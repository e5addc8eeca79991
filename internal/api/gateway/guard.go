package gateway

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"path"
	"runtime/debug"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gate"
	"writ/internal/api/tlsnet"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// inProcess is what net.Addr.Network returns for a caller within this process.
const inProcess = "pipe"

// entityMethods is the prefix of the methods of EntityService.
const entityMethods = "/writ.v1.EntityService/"

// AuditLog records operators' calls. In its methods, "who" is the name of the caller's token, or empty if the
// caller has no known token, and "request" may be nil.
type AuditLog interface {
	// Allowed records an authorized call of the client API. It calls describe, to get the caller's address
	// and a summary of the request, only if it records the call in detail.
	Allowed(who, method string, describe func() (from, request string))
	Begin(who, from, method string, request proto.Message) (end func(outcome string))
	Refused(who, from, method string, request proto.Message, reason string)
}

// guard intercepts every gRPC call. It checks that the caller has the permission that the method requires,
// records admin operations, and recovers from panics in the method's implementation.
type guard struct {
	credentials *auth.Credentials
	secret      *auth.NodeSecret
	audit       AuditLog
	refusals    *refusalLog
	log         *slog.Logger
	gate        *gate.Gate
}

// tap records who owns a connection that is not authenticated yet. It runs as soon as a call's headers
// arrive, without waiting for the message. Otherwise a connection with a valid token could be closed as
// anonymous while it uploads a large first message. It also paces the calls to entities, before each gets
// a goroutine. That holds up the whole connection, but only for some rounds of Go's scheduler.
func (g guard) tap(ctx context.Context, info *tap.Info) (context.Context, error) {
	if strings.HasPrefix(info.FullMethodName, entityMethods) {
		g.gate.Pace()
	}
	if conn := gate.ConnOf(ctx); conn.Anonymous() {
		if who, err := g.caller(ctx, info.FullMethodName, g.credentials.Peek); err == nil {
			// Ignore an error here, because guard.hold tries again later and returns it.
			_ = conn.Identify(who)
		}
	}
	return ctx, nil
}

// caller authenticates a call, and returns the tenant or node whose connection limit applies to it.
func (g guard) caller(ctx context.Context, method string, identify func(context.Context) (auth.Identity, error)) (gate.Owner, error) {
	permission, _ := auth.PermissionOf(method)
	if permission == auth.Anybody {
		return gate.Owner{}, nil
	}
	if permission == auth.Nodes || g.forwarded(ctx) { // all operators share a forwarding node's connection
		return gate.Owner{Node: true}, g.node(ctx)
	}
	id, err := identify(ctx)
	return gate.OwnerOf(g.credentials, id), err
}

// hold marks the call's connection as in use, and returns it. Call the connection's End method when the call
// is over. If the connection is not authenticated yet, hold first records the caller as its owner. If that
// fails because of bad credentials, hold returns nil and no error, and a later check refuses the call.
func (g guard) hold(ctx context.Context, method string) (*gate.Conn, error) {
	conn := gate.ConnOf(ctx)
	if conn.Anonymous() {
		who, refusal := g.caller(ctx, method, g.credentials.Bearer)
		if refusal != nil {
			return nil, nil //nolint:nilerr,nilnil // see above
		}
		if err := conn.AssignTo(who); err != nil {
			return nil, err
		}
	}
	conn.Begin()
	return conn, nil
}

func (g guard) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (resp any, err error) {
	conn, err := g.hold(ctx, info.FullMethod)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	defer conn.End()
	defer g.noteRefusal(ctx, info.FullMethod, &err)
	request, _ := req.(proto.Message)
	id, end, err := g.admit(ctx, info.FullMethod, request)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	func() {
		defer g.finish(info.FullMethod, end, &err)
		resp, err = handler(conn.Context(ctx), req)
	}()
	if refusal := g.readmit(ctx, id, info.FullMethod, request); refusal != nil {
		return nil, rpc.ToStatus(refusal)
	}
	pushBack(ctx, err)
	response, ok := resp.(proto.Message)
	if !ok || err != nil || id == nil {
		return resp, err
	}
	g.auditRead(ctx, *id, info.FullMethod, request, response)
	if auth.Redacts(info.FullMethod) {
		return id.Redact(response), nil
	}
	return response, nil
}

// readmit returns an error if a call must not be answered, because its token is no longer what it was when admit
// returned id, which may be nil.
func (g guard) readmit(ctx context.Context, id *auth.Identity, method string, request proto.Message) error {
	if id == nil || g.credentials.Current(*id) {
		return nil
	}
	now, err := g.credentials.Bearer(ctx)
	if err == nil {
		err = now.AllowMethod(method, request)
	}
	// A method may have chosen the parts of its answer by the caller's other permissions.
	if err == nil && !now.Covers(*id) {
		err = model.Errorf(model.NotExecuted, "the token's permissions have changed during the call: repeat it")
	}
	if permission, _ := auth.PermissionOf(method); err != nil && permission.Audited() {
		return errAnswerWithheld("a valid token", err)
	}
	return err
}

func (g guard) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) (err error) {
	conn, err := g.hold(stream.Context(), info.FullMethod)
	if err != nil {
		return rpc.ToStatus(err)
	}
	defer conn.End()
	defer g.noteRefusal(stream.Context(), info.FullMethod, &err)
	id, end, err := g.admit(stream.Context(), info.FullMethod, nil)
	if err != nil {
		return rpc.ToStatus(err)
	}
	defer g.finish(info.FullMethod, end, &err)
	// Most streams are ended as soon as their token loses its permission (see below). Skip that for streams
	// that need no token, and for streams of commands or reads. Those check the token for each call
	// instead, because ending the stream would leave the outcomes of its commands unknown.
	if id == nil || !g.credentials.Required() {
		return handler(srv, stream)
	}
	permission, _ := auth.PermissionOf(info.FullMethod)
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	guarded := newGuardedStream(ctx, stream, g.credentials, *id, info.FullMethod)
	withdrawn := make(chan error, 1)
	go func() {
		withdrawn <- g.credentials.AwaitLoss(guarded.Context(), permission)
		cancel()
	}()
	err = handler(srv, guarded)
	cancel()
	return cmp.Or(rpc.ToStatus(<-withdrawn), err)
}

// admit authorizes a call. It returns the caller's identity if it has checked a token. For an admin operation, it
// also returns a function that records the outcome in the audit log.
func (g guard) admit(ctx context.Context, method string, request proto.Message) (_ *auth.Identity, end func(string), err error) {
	permission, listed := auth.PermissionOf(method)
	switch {
	case !listed:
		return nil, nil, model.Errorf(model.Denied, "%s cannot be called: it is not in the gateway's permission table", method)
	case permission == auth.Nodes:
		return nil, nil, g.node(ctx)
	// EntityService authorizes its calls itself, because it must also check the kind of each call.
	case permission == auth.Anybody, strings.HasPrefix(method, entityMethods):
		return nil, nil, nil
	}
	id, err := g.credentials.Bearer(ctx)
	if err == nil {
		err = id.AllowMethod(method, request)
	}
	// A token that cannot be checked yet has not been refused, and its call will be repeated.
	if !permission.Audited() || !g.audits(ctx) || err != nil && model.ReasonOf(err) == model.NotExecuted {
		return &id, nil, err
	}
	if method == nodev1.BackupService_CopyShardRenewing_FullMethodName { // the audit log has one name for both
		method = nodev1.BackupService_CopyShard_FullMethodName
	}
	method = path.Base(method)
	if err != nil {
		g.audit.Refused(id.Name, origin(ctx), method, request, string(model.ReasonOf(err)))
		return nil, nil, err
	}
	// A backup reports with NoteBackup that it has finished. That report is audited, because an incremental
	// backup may never call CopyShard, and would then leave no trace in the audit log.
	noted, _ := request.(*nodev1.NoteBackupRequest)

	// Of a backup's calls, audit only CopyShard and the NoteBackup that reports a finished backup. The other
	// calls come every second.
	if permission == auth.ManageBackups && method != "CopyShard" && noted.GetTimes().GetBackup() == 0 {
		return &id, nil, nil
	}
	return &id, g.audit.Begin(id.Name, origin(ctx), method, request), nil
}

// audits reports whether this node records a call. It does not if another node has passed the call on.
func (g guard) audits(ctx context.Context) bool { return g.audit != nil && !g.forwarded(ctx) }

// forwarded reports whether another node of this cluster has passed a call on.
func (g guard) forwarded(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, rpc.HopHeader)) > 0 && g.node(ctx) == nil
}

// auditRead records an admin call that has read the contents of another tenant's entity, or any failures of user code.
func (g guard) auditRead(ctx context.Context, id auth.Identity, method string, request, response proto.Message) {
	if res, _ := response.(*nodev1.FailuresResponse); len(res.GetFailures()) > 0 && g.audits(ctx) {
		g.audit.Begin(id.Name, origin(ctx), path.Base(method), request)("OK")
	}
	if !g.credentials.Required() {
		return
	}
	for _, ref := range entitiesRead(request, response) {
		if ref.GetTenant() != "" && ref.GetTenant() != id.OwnTenant() && g.audits(ctx) {
			record(ctx, g.audit, id.Name, ref.GetTenant(), Call{Method: path.Base(method), Entity: &writv1.EntityRef{Kind: ref.GetKind(), Id: ref.GetId()}})
			return
		}
	}
}

// entitiesRead returns the entities whose sagas, events, keys or values an admin call reveals.
func entitiesRead(request, response proto.Message) (refs []*recordv1.Ref) {
	switch r := request.(type) {
	case *nodev1.ListSagasRequest:
		res, _ := response.(*nodev1.ListSagasResponse)
		for _, s := range res.GetSagas() {
			refs = append(refs, s.GetEntity())
		}
	case *nodev1.ShowLaneRequest:
		refs = append(refs, r.GetLane().GetSource())
	case *nodev1.InspectRequest:
		refs = append(refs, r.GetEntity())
	case *nodev1.FindCommandsRequest:
		refs = append(refs, &recordv1.Ref{Tenant: r.GetTenant(), Kind: r.GetKind()})
	case *nodev1.CheckAppRequest:
		res, _ := response.(*nodev1.CheckAppResponse)
		for _, kind := range res.GetData().GetTestedKinds() {
			refs = append(refs, &recordv1.Ref{Tenant: "*", Kind: kind})
		}
	case *nodev1.CountStoredRequest:
		if len(r.GetDescriptors()) > 0 { // it tests the values of all tenants
			refs = append(refs, &recordv1.Ref{Tenant: "*", Kind: r.GetKind()})
		}
	}
	return refs
}

// noteRefusal counts and logs a call that failed authentication or authorization. It must be deferred.
func (g guard) noteRefusal(ctx context.Context, method string, err *error) {
	if code := status.Code(*err); code == codes.Unauthenticated || code == codes.PermissionDenied {
		// Pass on the error's reason too. A handler's rejection can have the same status code as a failed
		// permission check, and only the reason tells them apart.
		st := status.Convert(*err)
		g.refusals.note(ctx, method, model.Reason(rpc.ErrorInfo(st.Proto()).GetReason()), st.Message())
	}
}

// finish turns a panic into an error, and records the outcome of an admin operation. It must be deferred.
func (g guard) finish(method string, end func(string), err *error) {
	if p := recover(); p != nil {
		*err = rpc.ToStatus(recovered(g.log, method, p))
	}
	switch st := status.Convert(*err); {
	case end == nil:
	case st.Code() == codes.OK:
		end("OK")
	default: // record only the error's reason, because its message may quote the request
		end(cmp.Or(rpc.ErrorInfo(st.Proto()).GetReason(), string(model.OutcomeUnknown)))
	}
}

// node returns DENIED unless the caller is a node of this cluster.
func (g guard) node(ctx context.Context) error {
	if p, ok := peer.FromContext(ctx); ok && (p.Addr.Network() == inProcess || tlsnet.IsClient(p.Addr)) {
		return model.Errorf(model.Denied, "only nodes of this cluster may call this service, and the caller presented no certificate of a node")
	}
	return g.secret.Check(ctx)
}

// origin returns the caller's IP address.
func origin(ctx context.Context) string {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return ""
	}
	address := p.Addr.String()
	if from := metadata.ValueFromIncomingContext(ctx, rpc.FromHeader); len(from) == 1 && p.Addr.Network() == inProcess {
		address = from[0]
	}
	host, _, _ := net.SplitHostPort(address)
	return cmp.Or(host, address)
}

// recovered logs a panic in a gRPC method, and returns the error for the caller. That error is
// OUTCOME_UNKNOWN, because the method may have had an effect before it panicked.
func recovered(log *slog.Logger, method string, p any) error {
	log.Error("call panicked", slog.String("method", method), slog.Any("panic", p), slog.String("stack", string(debug.Stack())))
	return model.Errorf(model.OutcomeUnknown, "internal error in the node, see its log: retry with the same key")
}
