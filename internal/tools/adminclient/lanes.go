package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"writ/base/record"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
)

// Lane describes a lane in a listing, together with the shard that stores it.
type Lane struct {
	Shard uint32
	Info  *nodev1.LaneInfo
}

// Waiting returns the number of the lane's unacknowledged events.
func (l Lane) Waiting() uint64 {
	return l.Info.GetLane().GetNumbered() - l.Info.GetLane().GetConfirmed()
}

// State returns the lane's state.
func (l Lane) State() State { return StateOf(l.Info.GetLane(), l.Info.GetTrouble()) }

// Reason returns why the lane's events are waiting, if that is known.
func (l Lane) Reason() string { return cmp.Or(l.Info.GetTrouble(), l.Info.GetLane().GetReason()) }

// State is the one-word state of a lane, a call or a key.
type State string

// The states of lanes.
const (
	Unknown   State = "unknown" // parked at a call that may have taken effect
	Parked    State = "parked"
	Paused    State = "paused"
	Delayed   State = "delayed" // an attempt has failed, and will be retried automatically
	Waiting   State = "waiting"
	Confirmed State = "confirmed"
)

// compare puts the more serious state first.
func (s State) compare(other State) int {
	order := []State{Unknown, Parked, Paused, Delayed, Waiting, Confirmed}
	return slices.Index(order, s) - slices.Index(order, other)
}

// StateOf returns the state of a lane. delay is the transient error that holds it up, if any.
func StateOf(lane *recordv1.Lane, delay string) State {
	switch {
	case record.ParkedAsUnknown(lane):
		return Unknown
	case lane.GetStatus() == recordv1.Lane_PARKED:
		return Parked
	case lane.GetStatus() == recordv1.Lane_PAUSED:
		return Paused
	case lane.GetNumbered() == lane.GetConfirmed() && delay == "":
		return Confirmed
	case delay != "" || lane.GetAttempts() > 0:
		return Delayed
	}
	return Waiting
}

// Only returns a filter that selects one lane.
func Only(from, to *recordv1.Ref) *nodev1.LaneFilter {
	return &nodev1.LaneFilter{Tenant: from.GetTenant(), SourceKind: from.GetKind(), SourceId: from.GetId(), DestinationKind: to.GetKind(), DestinationId: to.GetId()}
}

// Flags formats a filter as command-line flags.
func Flags(f *nodev1.LaneFilter) string {
	var words []string
	add := func(flag, value string) {
		if value != "" {
			words = append(words, Flag(flag, value))
		}
	}
	source := "--entity"
	if f.GetSourceId() == "" {
		source = "--kind"
	}
	add("--tenant", f.GetTenant()) // name even the default tenant, because without the flag the token's tenant is used
	add(source, kindOrEntity(f.GetSourceKind(), f.GetSourceId()))
	add("--destination", kindOrEntity(f.GetDestinationKind(), f.GetDestinationId()))
	add("--reason", f.GetReason())
	return cmp.Or(strings.Join(words, " "), "--all")
}

func kindOrEntity(kind, id string) string {
	if id == "" {
		return kind
	}
	return kind + "/" + id
}

// KnowsShards returns an error if the status comes from a node that has not joined a cluster, or has lost its
// data. Listings from such a node would wrongly look empty.
func KnowsShards(s *nodev1.StatusResponse) error {
	if len(s.GetMeta().GetShards()) > 0 {
		return nil
	}
	return status.Errorf(codes.Unavailable, "node %s knows of no shards: name another one in --addr, or wait until it is ready (its /readyz shows what it is waiting for)", s.GetNode())
}

// ShardsStatus asks a node for its status, and fails unless it knows the cluster's shards.
func ShardsStatus(ctx context.Context, admin nodev1.AdminServiceClient) (*nodev1.StatusResponse, error) {
	s, err := admin.Status(ctx, &nodev1.StatusRequest{})
	return s, cmp.Or(err, Readable(KnowsShards(s)))
}

// CheckKinds returns an error if one of the given kinds is not defined on the node. It ignores empty names.
// Call it only to explain why a filter has matched nothing: a filter for an undefined kind can be valid,
// because stored events can belong to a kind that the node's binary lacks.
func CheckKinds(ctx context.Context, admin nodev1.AdminServiceClient, kinds ...string) error {
	status, err := admin.Status(ctx, &nodev1.StatusRequest{})
	if err != nil {
		return err
	}
	for _, kind := range kinds {
		if known := status.GetKinds(); kind != "" && len(known) > 0 && !slices.Contains(known, kind) && status.GetMeta().GetSinks()[kind] == nil {
			return fmt.Errorf("nothing matches the filter, and kind %q is not registered; registered: %s", kind, strings.Join(known, ", "))
		}
	}
	return nil
}

// EachLane calls visit once for every lane that matches the filter in the request, shard by shard.
func EachLane(ctx context.Context, admin nodev1.AdminServiceClient, which *nodev1.ListLanesRequest, visit func(Lane) error) error {
	shards, err := ShardMap(ctx, admin)
	if err != nil {
		return err
	}
	// Remember the last lane listed in each shard. If a shard splits during the listing, its children
	// continue after that lane.
	last := map[uint32]*nodev1.LaneInfo{}
	err = visitShards(ctx, shards, func(shard uint32) error {
		if parent, ok := shards.Tree().Parent(shard); ok && last[shard] == nil && last[parent] != nil {
			last[shard] = last[parent]
		}
		req := proto.CloneOf(which)
		req.Shard = shard
		if last[shard] != nil {
			req.After = &nodev1.LaneName{Source: last[shard].GetSource(), Destination: last[shard].GetDestination()}
		}
		stream, err := admin.ListLanes(ctx, req)
		return Drain(stream, err, func(l *nodev1.LaneInfo) error {
			// A listing continues after last[shard]. Do not store a lane there that is being removed
			// (closing), because such lanes are listed last and out of order.
			if !l.GetLane().GetClosing() {
				last[shard] = l
			}
			return visit(Lane{shard, l})
		})
	})
	if err != nil || len(last) > 0 {
		return err
	}
	return CheckKinds(ctx, admin, which.GetFilter().GetSourceKind(), which.GetFilter().GetDestinationKind())
}

// ShardMap asks a node for the cluster's shards.
func ShardMap(ctx context.Context, admin nodev1.AdminServiceClient) (sharding.Map, error) {
	status, err := ShardsStatus(ctx, admin)
	if err != nil {
		return sharding.Map{}, err
	}
	return shardmap.Of(status.GetMeta())
}

// EachShard visits the shards in the order of their ranges, and stops at the first error. If a visit fails
// because its shard has split, the shard's children are visited instead. The function visit must therefore
// discard its partial results when it fails.
func EachShard(ctx context.Context, admin nodev1.AdminServiceClient, visit func(shard uint32) error) error {
	shards, err := ShardMap(ctx, admin)
	if err != nil {
		return err
	}
	return visitShards(ctx, shards, visit)
}

func visitShards(ctx context.Context, shards sharding.Map, visit func(shard uint32) error) error {
	return route.EachShard(ctx, shards, func(shard uint32) error {
		if err := visit(shard); err != nil {
			return fmt.Errorf("shard %d: %w", shard, err)
		}
		return nil
	})
}

// Outbox lists the undelivered events of one shard, without their payloads.
func Outbox(ctx context.Context, admin nodev1.AdminServiceClient, req *nodev1.ListOutboxRequest) (rows []*nodev1.OutboxRow, err error) {
	stream, err := admin.ListOutbox(ctx, req)
	err = Drain(stream, err, func(r *nodev1.OutboxRow) error { rows = append(rows, r); return nil })
	return rows, err
}

// Drain calls visit for each message of a stream. err is the error from opening the stream.
func Drain[M any](stream interface{ Recv() (*M, error) }, err error, visit func(*M) error) error {
	if err != nil {
		return err
	}
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := visit(m); err != nil {
			return err
		}
	}
}

// SkippedFirst checks whether the first event of the lane l was skipped and the lane is still parked or
// paused. If so, it returns a message that tells the user how to restart the lane, and otherwise "". Show
// that message instead of the lane's stored reason for stopping, which refers to the skipped event.
func SkippedFirst(ctx context.Context, admin nodev1.AdminServiceClient, l Lane) (string, error) {
	lane := l.Info.GetLane()
	if lane.GetStatus() == recordv1.Lane_ACTIVE || lane.GetSkipped() == 0 {
		return "", nil
	}
	res, err := showLane(ctx, admin, l)
	if rows := res.GetRows(); len(rows) > 0 && rows[0].GetEvent() == nil {
		return skippedNote(lane, rows[0].GetLaneSequence()), nil
	}
	return "", err
}

func skippedNote(lane *recordv1.Lane, position uint64) string {
	return fmt.Sprintf("position %d skipped, %s to continue", position, RestartCommand(lane))
}

// RestartCommand returns the subcommand that restarts a stopped lane.
func RestartCommand(lane *recordv1.Lane) string {
	if lane.GetStatus() == recordv1.Lane_PAUSED {
		return "resume"
	}
	return "replay"
}
