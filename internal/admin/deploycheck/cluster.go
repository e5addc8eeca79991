package deploycheck

import (
	"cmp"
	"context"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/actors/entity"
	adminclient "writ/internal/admin/client"
	nodev1 "writ/proto/writ/node/v1"
)

// Cluster holds what "writ check" needs to know about a running cluster.
type Cluster struct {
	// Kinds has the schema of each deployed kind. Nodes of version 0.1.0 report nil schemas, and nodes up to
	// version 0.3.0 report schemas without options.
	Kinds map[string]*nodev1.KindSchema
	// Contract holds the cluster's idempotency windows.
	Contract *nodev1.Contract
	// Stored holds the counts of stored states, table entries and journal entries, by kind. It is valid only
	// if the field Uncounted is "".
	Stored map[string]*nodev1.KindStorage
	// Uncounted is the reason why the stored data was not counted, or "" if it was.
	Uncounted string
	// Message returns the descriptor of a protobuf message as the deployed binary defines it, or nil if that
	// binary has no such message.
	Message func(protoreflect.FullName) (protoreflect.MessageDescriptor, error)

	waiting map[waitingType]Amount
	partial bool // set if a shard has more timers or waiting events than were read
}

// waitingType is a key for counting timers and waiting events: a message type, and the kind that will handle
// it.
type waitingType struct {
	message, kind string
	command       bool
}

// Read gets the kinds, timers and waiting events of a cluster. It works with the nodes of every release. The
// stored data is not counted until [Cluster.Count] is called.
func Read(ctx context.Context, admin nodev1.AdminServiceClient, types *adminclient.Types) (*Cluster, error) {
	res, err := admin.Status(ctx, &nodev1.StatusRequest{Schemas: true})
	if err != nil {
		return nil, err
	}
	c := &Cluster{
		Kinds: map[string]*nodev1.KindSchema{}, Contract: res.GetMeta().GetContract(), Uncounted: "the count was skipped",
		Message: types.Deployed, waiting: map[waitingType]Amount{},
	}
	for _, kind := range res.GetKinds() {
		c.Kinds[kind] = res.GetSchemas()[kind]
	}
	return c, adminclient.EachShard(ctx, admin, func(shard uint32) error { return c.readWaiting(ctx, admin, shard) })
}

// Count counts the cluster's stored data, which requires reading every entity. If the nodes run a version
// that cannot count, Count returns no error, and stores the reason in c.Uncounted.
func (c *Cluster) Count(ctx context.Context, tenants nodev1.TenantServiceClient) error {
	res, err := tenants.CountStored(ctx, &nodev1.CountStoredRequest{})
	switch st := status.Convert(err); {
	case err == nil:
		c.Stored, c.Uncounted = res.GetKinds(), ""
	case st.Code() == codes.Unimplemented:
		c.Uncounted = "the nodes run a version before 0.4.0, which cannot count them"
	case adminclient.ReasonOf(st) == string(entity.Invalid):
		c.Uncounted = adminclient.Readable(err).Error()
	default:
		return err
	}
	return nil
}

// readWaiting counts a shard's timers and waiting events.
func (c *Cluster) readWaiting(ctx context.Context, admin nodev1.AdminServiceClient, shard uint32) error {
	var timers []*nodev1.TimerInfo
	// List parked timers separately, because the normal listing leaves them out.
	for _, parked := range []bool{false, true} {
		some, err := adminclient.Timers(ctx, admin, &nodev1.ListTimersRequest{Shard: shard, ParkedOnly: parked, Limit: adminclient.MaxListed})
		if err != nil {
			return err
		}
		c.partial, timers = c.partial || len(some) == adminclient.MaxListed, append(timers, some...)
	}
	events, err := adminclient.Outbox(ctx, admin, &nodev1.ListOutboxRequest{Shard: shard, Limit: adminclient.MaxListed})
	if err != nil {
		return err
	}
	c.partial = c.partial || len(events) == adminclient.MaxListed
	for _, t := range timers {
		// Ignore the timers of schedules, because a deploy replaces them.
		if !strings.HasPrefix(t.GetName(), entity.SchedulePrefix) {
			to := t.GetTimer().GetDestination()
			of := waitingType{t.GetTimer().GetMessage().GetType(), cmp.Or(to, t.GetEntity()).GetKind(), to == nil}
			c.waiting[of] = c.waiting[of].plus(Amount{Timers: 1})
		}
	}
	for _, e := range events {
		if event := e.GetRow().GetEvent(); event != nil { // a skipped event has no payload
			of := waitingType{message: event.GetType(), kind: e.GetRow().GetDestination().GetKind()}
			c.waiting[of] = c.waiting[of].plus(Amount{Events: 1})
		}
	}
	return nil
}
