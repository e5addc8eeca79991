package node

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"writ/actors"
	"writ/base/model"
	"writ/base/rpc"
	"writ/base/textutil"
)

// Limits holds all configurable limits of a node, which docs/reference/limits.md lists. All nodes of a
// cluster should have the same limits.
type Limits struct {
	// Entities limits the messages to entities, and what their handlers may produce.
	Entities actors.Limits `json:"entities"`
	// Gateway limits what a node accepts from clients and from other nodes.
	Gateway rpc.Limits `json:"gateway"`
	// Store limits each shard's store.
	Store StoreLimits `json:"store"`
}

// StoreLimits holds the limits of a shard's store.
type StoreLimits struct {
	// Unflushed limits the bytes that a shard holds in memory but has not yet written to its file. Above it,
	// commands are refused, because the disk is not keeping up.
	Unflushed int64
}

// DefaultLimits returns the limits that a node has by default.
func DefaultLimits() Limits {
	return Limits{Entities: actors.DefaultLimits(), Gateway: rpc.DefaultLimits(), Store: StoreLimits{Unflushed: 128 << 20}}
}

// maxUnflushed returns the amount of unflushed data, in bytes, above which a replica fails. Commands are
// already refused at the lower limit Store.Unflushed. The difference leaves space for proposals in flight and
// for events, which are never refused. The result must also be large enough for a lagging replica to apply the
// whole retained log between two flushes.
func (l Limits) maxUnflushed() int64 {
	return max(minUnflushedLimit, l.Store.Unflushed+2*int64(l.Entities.ProposalBytes))
}

// minUnflushedLimit is the lowest value that Limits.maxUnflushed returns. It is several times the size of the
// Raft log that a replica retains.
const minUnflushedLimit = 256 << 20

// names returns the limits on names and keys that the gateway enforces.
func (l Limits) names() rpc.NameLimits {
	return rpc.NameLimits{Name: l.Entities.Name, Key: l.Entities.Key}
}

// ParseLimits parses limits from JSON, with the names in docs/reference/limits.md. Omitted limits keep their
// defaults.
func ParseLimits(text []byte) (Limits, error) {
	l := DefaultLimits()
	text, err := textutil.JSONObject(text)
	if err != nil {
		return l, fmt.Errorf("limits: %w", err)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&l); err != nil {
		if value, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
			return l, fmt.Errorf("limits: %s must be a whole number in plain digits, not a %s", value.Field, value.Value)
		}
		return l, fmt.Errorf("limits: %s; the valid fields are entities: {%s}, gateway: {%s}, store: {%s}",
			strings.TrimPrefix(err.Error(), "json: "), fieldNames(l.Entities), fieldNames(l.Gateway), fieldNames(l.Store))
	}
	return l, l.Validate()
}

// fieldNames lists the fields of a struct as JSON names them.
func fieldNames(v any) string {
	var names []string
	for field := range reflect.TypeOf(v).Fields() {
		names = append(names, cmp.Or(field.Tag.Get("json"), field.Name))
	}
	return strings.Join(names, ", ")
}

// Validate checks each limit, and checks that the limits are consistent: a message that one component accepts
// must not be too large for the component that it is passed to.
func (l Limits) Validate() error {
	errs := []error{l.Entities.Validate(), l.Gateway.Validate(), model.CheckLimit("store.Unflushed", l.Store.Unflushed)}
	if l.Entities.Command < l.Gateway.Command {
		errs = append(errs, fmt.Errorf("limit entities.Command (%d) is below limit gateway.Command (%d)", l.Entities.Command, l.Gateway.Command))
	}
	const envelope = 64 << 10
	for name, size := range map[string]int{"Event": l.Entities.Event, "State": l.Entities.State, "Reply": l.Entities.Reply} {
		if size+envelope > l.Gateway.Message {
			errs = append(errs, fmt.Errorf("limit entities.%s (%d) does not fit into a message: gateway.Message is %d", name, size, l.Gateway.Message))
		}
	}
	return errors.Join(errs...)
}
