package workerproto

// SagaInput names the step of a saga that is to run, and holds its arguments.
type SagaInput struct {
	Step    string     `json:"step"`
	Inputs  []Message  `json:"inputs,omitempty"`
	Refusal *Rejection `json:"refusal,omitempty"`
	// Results is set for a recovery, and has one element for each request of the step before.
	Results []RequestResult `json:"results,omitempty"`
}

// RequestResult is the outcome of a saga's request. Body is the body of a receiver's refusal.
type RequestResult struct {
	Reply   *Message   `json:"reply,omitempty"`
	Refusal *Rejection `json:"refusal,omitempty"`
	Body    Span       `json:"body,omitzero"`
}

// Next says how a saga continues.
type Next struct {
	// Action is "request", "sleep", "wait" or "finish".
	Action    string    `json:"action"`
	Requests  []Request `json:"requests,omitempty"`
	Duration  int64     `json:"duration,omitempty"`
	Then      string    `json:"then,omitempty"`
	Otherwise string    `json:"otherwise,omitempty"`
	Reply     *Span     `json:"reply,omitempty"`
	Deadline  int64     `json:"deadline,omitempty"`
	Label     string    `json:"label,omitempty"`
}

// Actions returns the values of [Next.Action], indexed by their recordv1.SagaStep_Action.
func Actions() []string { return []string{"request", "sleep", "wait", "finish"} }

// Request is a saga's request to an entity or a sink.
type Request struct {
	To           Address  `json:"to"`
	Message      Message  `json:"message"`
	Key          string   `json:"key,omitempty"`
	Timeout      int64    `json:"timeout,omitempty"`
	Undo         *Request `json:"undo,omitempty"`
	UndoStep     string   `json:"undo_step,omitempty"`
	Harmless     bool     `json:"harmless,omitempty"`
	Irreversible bool     `json:"irreversible,omitempty"`
	// The remaining fields need Task.SagaTrees. UndoAnyway qualifies Undo, and GiveUp qualifies Harmless.
	OwnUndos   bool `json:"own_undos,omitempty"`
	UndoAnyway bool `json:"undo_anyway,omitempty"`
	GiveUp     bool `json:"give_up,omitempty"`
	Query      bool `json:"query,omitempty"`
}

// Signal passes a message to a step of an open saga, or cancels the saga if it has no step.
type Signal struct {
	Saga    string   `json:"saga"`
	Label   string   `json:"label,omitempty"`
	Step    string   `json:"step,omitempty"`
	Message *Message `json:"message,omitempty"`
}
