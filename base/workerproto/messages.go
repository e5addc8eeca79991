// Package workerproto defines the frames that nodes and workers exchange. docs/internals/worker-protocol.md
// specifies them.
package workerproto

import "time"

const (
	// Path is the HTTP path at which a worker connects.
	Path = "/worker"
	// Upgrade is the protocol's name in the HTTP header Upgrade.
	Upgrade = "writ-worker/1"
	// PingInterval is the time between two pings from a node.
	PingInterval = 2 * time.Second
	// AnswerTimeout is how long a worker may take to answer a frame.
	AnswerTimeout = 5 * time.Second
	// SilenceTimeout is how long a worker waits for the next frame from a node.
	SilenceTimeout = 15 * time.Second
	// TaskTime is the time after which a worker leaves a task's remaining steps to the node.
	TaskTime = 250 * time.Millisecond
	// FrameTime is the time after which a worker skips a frame's remaining tasks.
	FrameTime = 500 * time.Millisecond
	// MaxSteps is the maximum number of steps in a task.
	MaxSteps = 64
	// MaxReply is the size to which a worker cuts the reply of a sink function. It then sets Result.ReplySize.
	MaxReply = 1 << 20
)

// FrameType says what a frame is for.
type FrameType string

// These are the types of frames.
const (
	Ping     FrameType = "ping"
	Pong     FrameType = "pong"
	Tasks    FrameType = "tasks"
	Started  FrameType = "started"
	Results  FrameType = "results"
	Call     FrameType = "call"
	Return   FrameType = "return"
	Unwanted FrameType = "unwanted"
	Bid      FrameType = "claim" // a node asks for a call that another has sent
	Granted  FrameType = "claimed"
	Release  FrameType = "release"
	Gone     FrameType = "gone"
	Ready    FrameType = "ready"
	Fetch    FrameType = "fetch"
	Dismiss  FrameType = "dismiss"
	Confirm  FrameType = "confirm"
	Room     FrameType = "room"
	Renew    FrameType = "renew"
	Leave    FrameType = "leave"
	Bye      FrameType = "bye"
)

// Role is the type of handler that a [Step] calls, such as a command handler or an event handler.
type Role string

// These are the roles of handlers.
const (
	Command  Role = "command"
	Event    Role = "event"
	Query    Role = "query"
	Deadline Role = "deadline"
	Answer   Role = "answer"
	Saga     Role = "saga"
)

// Header is the JSON part of a frame.
type Header struct {
	Type     FrameType  `json:"type"`
	Node     string     `json:"node,omitempty"`
	Nodes    []Node     `json:"nodes,omitempty"`
	Current  bool       `json:"current,omitempty"`
	Tasks    []Task     `json:"tasks,omitempty"`
	Announce bool       `json:"announce,omitempty"`
	MaySkip  bool       `json:"may_skip,omitempty"`
	Results  [][]Result `json:"results,omitempty"`
	Reason   string     `json:"reason,omitempty"`
	// Took is how long the handlers of a frame have run, in microseconds, or 0 if the worker does not say.
	Took int64 `json:"took,omitempty"`

	Call   *FunctionCall   `json:"call,omitempty"`
	Return *FunctionReturn `json:"return,omitempty"`
	// Number names the call that the frame is about.
	Number uint64 `json:"number,omitempty"`

	// Takeovers is set in the pings of a node that reads Status.
	Takeovers bool    `json:"takeovers,omitempty"`
	Status    *Status `json:"status,omitempty"`
	// Reports is set in the pings of a node that reads Stay, Places and the attempts of orphans.
	Reports bool `json:"reports,omitempty"`
	// Renewals is set in the pings of a node that reads Renew. Their Reason says why it refuses the latest Token.
	Renewals bool `json:"renewals,omitempty"`
	// Token belongs to Renew. It replaces the connection's token.
	Token string `json:"token,omitempty"`
	// Stay belongs to Leave. The worker wants no new work, but keeps the connection.
	Stay bool `json:"stay,omitempty"`
	// Places belongs to Room. It accounts for the connection's calls up to Number.
	Places []Places `json:"places,omitempty"`
	// Forget belongs to Dismiss. It says that not even the orphan's success is needed.
	Forget bool `json:"forget,omitempty"`
	// Ticket and Fence belong to Bid, Held to Granted, and Size to Ready.
	Ticket string `json:"ticket,omitempty"`
	Fence  uint64 `json:"fence,omitempty"`
	Held   *Held  `json:"held,omitempty"`
	Size   int64  `json:"size,omitempty"`
	// Done holds the numbers of calls whose results are committed. Any frame of a node can have it.
	Done []uint64 `json:"done,omitempty"`
}

// FunctionCall asks a worker to run a sink function. Number identifies the call within its connection.
type FunctionCall struct {
	Number      uint64  `json:"number"`
	Sink        string  `json:"sink"`
	ID          string  `json:"id"`
	Tenant      string  `json:"tenant"`
	Source      Address `json:"source"`
	Message     Message `json:"message"`
	Key         string  `json:"key"`
	InDoubt     bool    `json:"in_doubt,omitempty"`
	Timeout     int64   `json:"timeout"`
	Attempt     int     `json:"attempt,omitempty"`
	Deadline    *int64  `json:"deadline,omitempty"`
	Traceparent string  `json:"traceparent,omitempty"`
	Ticket      string  `json:"ticket,omitempty"`
	// KeyWindow is the sink's "key_window" in microseconds, or 0 if it repeats no call.
	KeyWindow int64 `json:"key_window,omitempty"`
	// Memo is a text that the worker repeats when it lists the call as an [Orphan].
	Memo string `json:"stamp,omitempty"`
}

// Function returns the function that the call is for.
func (c *FunctionCall) Function() Function {
	return Function{Kind: c.Source.Kind, Sink: c.Sink, Request: c.Message.Type}
}

// Lane returns the lane of the call.
func (c *FunctionCall) Lane() Lane {
	return Lane{Sink: c.Sink, ID: c.ID, Tenant: c.Tenant, Source: c.Source}
}

// Function names a sink function.
type Function struct {
	Kind    string `json:"kind"`
	Sink    string `json:"sink"`
	Request string `json:"request"`
}

// Places says how many more calls a worker takes for a function that has a limit.
type Places struct {
	Function
	Free int `json:"free"`
}

// Full returns the result of a call that was not started, because its worker takes no more.
func Full() Result {
	return Result{NotYet: &NotYet{Pause: time.Second.Microseconds(), Reason: "WORKER_FULL", Message: "the worker takes no more calls", Full: true}}
}

// FunctionReturn ends a [FunctionCall]. Its result has one of Reply, Reject, NotYet and Error.
type FunctionReturn struct {
	Number uint64 `json:"number"`
	Result Result `json:"result"`
}

// Node is a node to which workers should connect.
type Node struct {
	ID      string `json:"id"`
	Address string `json:"address"`
}

// Span is the offset and the length of a payload in a frame's data.
type Span [2]uint32

// Message is an encoded protobuf message with its full name.
type Message struct {
	Type string `json:"type"`
	Data Span   `json:"data"`
}

// Address names an entity within a tenant.
type Address struct {
	Kind string `json:"kind"`
	ID   string `json:"id"`
}

// Task holds an entity's state and the messages to handle.
type Task struct {
	Tenant string `json:"tenant"`
	Kind   string `json:"kind"`
	ID     string `json:"id"`
	Time   int64  `json:"time"`
	Exists bool   `json:"exists,omitempty"`
	State  Span   `json:"state"`
	Pages  []Page `json:"pages,omitempty"`
	Steps  []Step `json:"steps"`
	// Deadlines says that the node reads Emission.Deadline. It is set only for kinds
	// that have sinks or requests.
	Deadlines bool `json:"deadlines,omitempty"`
	// SagaTrees says that the node reads the options of a [Request], and sends
	// SagaInput.Results. It is set only for kinds with sagas.
	SagaTrees bool `json:"saga_trees,omitempty"`
}

// Page lists all entries of a table with From ≤ key < To. If To is nil, it reaches to the table's end.
type Page struct {
	Table   string  `json:"table"`
	From    Span    `json:"from"`
	To      *Span   `json:"to,omitempty"`
	Entries []Entry `json:"entries,omitempty"`
}

// Entry is a table entry in a [Page], or a change to a table in a [Result]. Table is set only in a change. A
// change without a Value deletes the entry.
type Entry struct {
	Table string   `json:"table,omitempty"`
	Key   Span     `json:"key"`
	Value *Message `json:"value,omitempty"`
}

// Step is one message that a worker must handle as part of a [Task]. The field AllPending lists all of the
// entity's deferred replies, and Pending only that of the command that led to this message. A nil list means
// that the node has not sent it, not that it is empty.
type Step struct {
	Handler     Role        `json:"handler"`
	Message     Message     `json:"message"`
	Caller      Caller      `json:"caller,omitzero"`
	Source      Address     `json:"source,omitzero"`
	Due         int64       `json:"due,omitempty"`
	Undo        bool        `json:"undo,omitempty"`
	Traceparent string      `json:"traceparent,omitempty"`
	Pending     []Pending   `json:"pending,omitzero"`
	AllPending  []Pending   `json:"all_pending,omitzero"`
	Answer      *SinkAnswer `json:"answer,omitempty"`
	// Requester is the entity that has requested a command.
	Requester Address    `json:"requester,omitzero"`
	Saga      *SagaInput `json:"saga,omitempty"`
	// Sagas answers each Need.Saga of this step.
	Sagas []SagaState `json:"sagas,omitempty"`
}

// SagaName names an entity's sagas by their command and label.
type SagaName struct {
	Saga  string `json:"saga"`
	Label string `json:"label"`
}

// SagaState says whether one of the named sagas is running.
type SagaState struct {
	SagaName
	Running bool `json:"running"`
}

// Caller is the sender of a command.
type Caller struct {
	Client string `json:"client,omitempty"`
	Source string `json:"source,omitempty"`
	Timer  string `json:"timer,omitempty"`
	Job    string `json:"job,omitempty"`
}

// Pending is a command whose reply is deferred.
type Pending struct {
	Name    string  `json:"name"`
	Command Message `json:"command"`
}

// SinkAnswer is the outcome of a request to a sink or an entity.
type SinkAnswer struct {
	Reply    Message           `json:"reply"`
	Declined string            `json:"declined,omitempty"`
	Settled  bool              `json:"settled,omitempty"`
	Expired  bool              `json:"expired,omitempty"`
	ID       string            `json:"id,omitempty"`
	Status   uint32            `json:"status,omitempty"`
	Headers  map[string]string `json:"headers,omitempty"`
	Body     Span              `json:"body"`
	// Rejection is set only in the answer of an entity, and with Unknown.
	Rejection *Rejection `json:"rejection,omitempty"`
	Unknown   bool       `json:"unknown,omitempty"`
}

// Result is a handler's decision on one step.
type Result struct {
	Reject  *Rejection   `json:"reject,omitempty"`
	Invalid []FieldError `json:"invalid,omitempty"`
	NotYet  *NotYet      `json:"not_yet,omitempty"`
	Ignore  bool         `json:"ignore,omitempty"`
	Error   *string      `json:"error,omitempty"`
	Need    *Need        `json:"need,omitempty"`

	State       *Span           `json:"state,omitempty"`
	Reply       *Span           `json:"reply,omitempty"`
	Delete      bool            `json:"delete,omitempty"`
	Events      []Emission      `json:"events,omitempty"`
	Timers      []TimerChange   `json:"timers,omitempty"`
	Entries     []Entry         `json:"entries,omitempty"`
	Journal     []JournalChange `json:"journal,omitempty"`
	ReplyLater  *int64          `json:"reply_later,omitempty"`
	Completions []Completion    `json:"completions,omitempty"`
	Logs        []LogLine       `json:"logs,omitempty"`
	Next        *Next           `json:"next,omitempty"`
	Undo        *Request        `json:"undo,omitempty"`
	Signals     []Signal        `json:"signals,omitempty"`
	// ReplySize is the length of a sink function's whole reply, if that is at least MaxReply.
	ReplySize int `json:"reply_size,omitempty"`
	// Stack says where an Error has arisen. It is never stored, or shown to callers.
	Stack string `json:"stack,omitempty"`
	// Unencodable marks the Error of a sink function that has returned a reply which does not fit its type.
	Unencodable bool `json:"unencodable,omitempty"`
	// TooLarge marks the Error for a result that does not fit into a frame. It measures that result by each limit.
	TooLarge map[string]int `json:"too_large,omitempty"`
}

// These are the keys of Result.TooLarge.
const (
	LimitState   = "entities.State"
	LimitReply   = "entities.Reply"
	LimitEvent   = "entities.Event"
	LimitRows    = "entities.Rows"
	LimitTimers  = "entities.Timers"
	LimitEntries = "entities.Entries"
	LimitRecord  = "entities.Record"
)

// Succeeded reports whether the step's changes take effect.
func (r *Result) Succeeded() bool {
	return r.Reject == nil && r.Invalid == nil && r.NotYet == nil && !r.Ignore && r.Error == nil && r.Need == nil
}

// EndsTask reports whether the worker must skip the task's remaining steps after this result.
func (r *Result) EndsTask() bool { return r.Delete || r.Error != nil || r.Need != nil }

// Rejection is the wire form of model.Rejection.
type Rejection struct {
	Code    uint32            `json:"code,omitempty"`
	Reason  string            `json:"reason,omitempty"`
	Message string            `json:"message,omitempty"`
	Details map[string]string `json:"details,omitempty"`
}

// FieldError is the wire form of model.FieldError.
type FieldError struct {
	Field   string `json:"field"`
	Problem string `json:"problem"`
}

// NotYet is a handler's request that the node retry the step's message after a pause.
type NotYet struct {
	Pause   int64  `json:"pause"`
	Reason  string `json:"reason"`
	Message string `json:"message"`
	// Unreachable says that a sink function could not connect to its receiver. That counts as a failure of the sink.
	Unreachable bool `json:"unreachable,omitempty"`
	// Full says that the worker has not started the function.
	Full bool `json:"full,omitempty"`
}

// Need is a worker's request for data that a handler needs but that the node did not send with the [Task]. It
// asks either for the entity's pending replies, or for the [Page] of a table that covers the key in the field
// From. With Reverse, it prefers the page that ends at To, or at the table's end if To is nil.
type Need struct {
	Pending bool   `json:"pending,omitempty"`
	Table   string `json:"table,omitempty"`
	From    Span   `json:"from"`
	Reverse bool   `json:"reverse,omitempty"`
	To      *Span  `json:"to,omitempty"`
	// Keys lists the keys that the handler looks up, of which From is one. It is empty for a range.
	Keys []Span `json:"keys,omitempty"`
	// Saga asks instead whether a saga is running.
	Saga *SagaName `json:"saga,omitempty"`
}

// Emission is an emitted event.
type Emission struct {
	To       Address `json:"to"`
	Message  Message `json:"message"`
	Key      *string `json:"key,omitempty"`
	Deadline *int64  `json:"deadline,omitempty"`
	NewChain bool    `json:"new_chain,omitempty"`
}

// TimerChange sets, moves or cancels a timer.
type TimerChange struct {
	Name   string `json:"name"`
	Set    *Timer `json:"set,omitempty"`
	MoveTo *int64 `json:"move_to,omitempty"`
}

// Timer is the wire form of model.Timer.
type Timer struct {
	At      *int64   `json:"at,omitempty"`
	After   int64    `json:"after,omitempty"`
	Command *Message `json:"command,omitempty"`
	Event   *Message `json:"event,omitempty"`
	To      Address  `json:"to,omitzero"`
	Every   int64    `json:"every,omitempty"`
	Cron    string   `json:"cron,omitempty"`
	Months  int      `json:"months,omitempty"`
	Anchor  *int64   `json:"anchor,omitempty"`
	Zone    string   `json:"zone,omitempty"`
	CatchUp string   `json:"catch_up,omitempty"`
}

// CatchUps returns the wire names of the model.CatchUp constants, indexed by their values.
func CatchUps() []string { return []string{"", "skip", "all", "once"} }

// JournalChange appends to a journal, or clears it if Event is nil.
type JournalChange struct {
	Journal string   `json:"journal"`
	Event   *Message `json:"event,omitempty"`
}

// Completion completes a pending reply.
type Completion struct {
	Name   string     `json:"name"`
	Reply  *Span      `json:"reply,omitempty"`
	Reject *Rejection `json:"reject,omitempty"`
}

// LogLine is a line for the node's log.
type LogLine struct {
	Level   string            `json:"level"`
	Message string            `json:"message"`
	Attrs   map[string]string `json:"attrs,omitempty"`
}
