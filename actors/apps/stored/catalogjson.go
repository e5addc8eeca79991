package stored

import (
	"time"

	writv1 "writ/proto/writ/v1"
)

// This file renders query results as JSON, identically over HTTP and on the command line. Protobuf's own JSON would
// write versions as strings, unlike every other response of Writ.

// Entity is the JSON form of writ.v1.Entity.
type Entity struct {
	ID         string `json:"id"`
	Version    uint64 `json:"version"`
	Deleted    bool   `json:"deleted,omitempty"`
	IndexValue string `json:"index_value,omitempty"`
	State      any    `json:"state,omitempty"`
}

// Page is the JSON form of a ListResponse.
type Page struct {
	Entities  []Entity `json:"entities,omitzero"`
	Next      string   `json:"next_page_token,omitempty"`
	Age       float64  `json:"age_seconds"`
	Unindexed uint64   `json:"unindexed,omitempty"`
}

// Count is the JSON form of a CountResponse.
type Count struct {
	Count     uint64  `json:"count"`
	Age       float64 `json:"age_seconds"`
	Unindexed uint64  `json:"unindexed,omitempty"`
}

// Changes is the JSON form of a WatchResponse.
type Changes struct {
	Entities []Entity `json:"entities"`
	Cursor   string   `json:"cursor"`
	CaughtUp bool     `json:"caught_up"`
}

// CommandHistory is the JSON form of a ShowResponse.
type CommandHistory struct {
	Entity
	Indexes  map[string]string `json:"indexes,omitempty"`
	Commands []command         `json:"commands"`
	Outgoing []lane            `json:"outgoing"`
	Incoming []lane            `json:"incoming"`
	Timers   []timer           `json:"timers"`
	Tables   []string          `json:"tables,omitempty"`
	Entries  []Entry           `json:"entries,omitempty"`
	NextKey  string            `json:"next_key,omitempty"`
	More     []string          `json:"more,omitempty"`
	Sampled  bool              `json:"commands_sampled,omitempty"`
	Age      float64           `json:"age_seconds"`
}

type command struct {
	Version    uint64    `json:"version"`
	Type       string    `json:"type"`
	Key        string    `json:"key,omitempty"`
	KeyBytes   []byte    `json:"key_bytes,omitempty"`
	AcceptedAt time.Time `json:"accepted_at"`
	State      string    `json:"state"`
	Reason     string    `json:"reason,omitempty"`
	Events     uint64    `json:"events"`
}

type lane struct {
	Kind     string `json:"kind"`
	ID       string `json:"id"`
	Events   uint64 `json:"events"`
	Waiting  uint64 `json:"waiting,omitempty"`
	NextType string `json:"next_type,omitempty"`
	Status   string `json:"status,omitempty"`
}

type timer struct {
	Name   string    `json:"name"`
	Type   string    `json:"type"`
	Due    time.Time `json:"due"`
	Every  float64   `json:"every_seconds,omitempty"`
	Parked bool      `json:"parked,omitempty"`
}

// CommandHistoryOf converts a ShowResponse to its JSON form. Only the caller knows the message types, so it must
// pass the state already converted, and must set Entries afterwards.
func CommandHistoryOf(res *writv1.ShowResponse, state any) CommandHistory {
	e := res.GetEntity()
	laneOf := func(l *writv1.ShowResponse_Lane) lane {
		return lane{l.GetEntity().GetKind(), l.GetEntity().GetId(), l.GetEvents(), l.GetWaiting(), l.GetNextType(), l.GetStatus()}
	}
	next := ""
	if key := res.GetNextKey(); len(key) > 0 {
		next = KeyText(key)
	}
	return CommandHistory{
		Tables: res.GetTables(), NextKey: next,
		ID: e.GetId(), Version: e.GetVersion(), Deleted: e.GetDeleted(), State: state,
		Indexes: res.GetIndexes(), More: res.GetMore(), Sampled: res.GetCommandsSampled(), Age: res.GetAge().AsDuration().Seconds(),
		Outgoing: each(res.GetOutgoing(), laneOf), Incoming: each(res.GetIncoming(), laneOf),
		Commands: each(res.GetCommands(), func(c *writv1.ShowResponse_Command) command {
			return command{c.GetVersion(), c.GetType(), c.GetKey(), c.GetKeyBytes(), c.GetAcceptedAt().AsTime(), c.GetState().String(), c.GetReason(), uint64(c.GetEvents())}
		}),
		Timers: each(res.GetTimers(), func(t *writv1.ShowResponse_Timer) timer {
			return timer{t.GetName(), t.GetType(), t.GetDue().AsTime(), t.GetEvery().AsDuration().Seconds(), t.GetParked()}
		}),
	}
}

// each converts a list. It never returns nil, which JSON would encode as null.
func each[From, To any](list []From, convert func(From) To) []To {
	out := make([]To, len(list))
	for i, from := range list {
		out[i] = convert(from)
	}
	return out
}
