package entity

import "google.golang.org/protobuf/proto"

// Name is the name of a kind whose state is S. Declare it once, together with the kind's commands, events and
// queries, and use those declarations in both handlers and callers. The compiler then checks that their types
// agree:
//
//	const Orders entity.Name[*shopv1.Order] = "order"
//	var Pay = entity.NewCommand[*shopv1.Pay, *shopv1.Receipt](Orders)
type Name[S proto.Message] string

// Kind begins the definition of the kind, as [NewKind] does.
func (n Name[S]) Kind(options ...KindOption) *Kind[S] { return NewKind[S](string(n), options...) }

// To returns the address of one entity of the kind.
func (n Name[S]) To(id string) Address { return To(string(n), id) }

// declared holds the kind that a command, event, query, journal or sink belongs to.
type declared[S proto.Message] struct{ kind Name[S] }

// Kind is the name of the kind that handles the message.
func (d declared[S]) Kind() string { return string(d.kind) }

// belongs checks that a handler is being added to the kind for which its message was declared. If not, it
// records an error, which [NewRegistry] reports. The compiler cannot check this, because two kinds may have
// the same state message.
func (d declared[S]) belongs(k *Kind[S], message proto.Message) {
	if d.Kind() != k.def.Name() {
		k.def.Wrong("%T is declared for kind %q", message, d.kind)
	}
}

// Command declares that a kind with state S accepts the command C and replies
// with R.
type Command[S, C, R proto.Message] struct{ declared[S] }

// NewCommand declares a command. Callers send it with client.Call.
func NewCommand[C, R, S proto.Message](kind Name[S]) Command[S, C, R] {
	return Command[S, C, R]{declared[S]{kind}}
}

// Handle defines the command's handler, as [Handle] does.
func (d Command[S, C, R]) Handle(k *Kind[S], fn func(*Context, S, C) (R, error), options ...HandleOption) {
	Handle(k, fn, options...)
	var zero C
	d.belongs(k, zero)
}

// Event says that a kind with state S receives the event E.
type Event[S, E proto.Message] struct{ declared[S] }

// NewEvent declares an event, for the kind that receives it.
func NewEvent[E, S proto.Message](kind Name[S]) Event[S, E] { return Event[S, E]{declared[S]{kind}} }

// On defines the event's handler, as [On] does.
func (d Event[S, E]) On(k *Kind[S], fn func(*Context, S, E) error) {
	On(k, fn)
	var zero E
	d.belongs(k, zero)
}

// Emit sends the event to one entity of its kind, as [Context.Emit] does.
func (d Event[S, E]) Emit(c *Context, id string, event E) { c.Emit(d.kind.To(id), event) }

// EmitWithKey is like Emit, but sets an idempotency key as [Context.EmitWithKey] does.
func (d Event[S, E]) EmitWithKey(c *Context, id string, event E, key string) {
	c.EmitWithKey(d.kind.To(id), event, key)
}

// Query says that a kind with state S answers the query Q with R.
type Query[S, Q, R proto.Message] struct{ declared[S] }

// NewQuery declares a query. Callers send it with client.Ask.
func NewQuery[Q, R, S proto.Message](kind Name[S]) Query[S, Q, R] {
	return Query[S, Q, R]{declared[S]{kind}}
}

// Read defines the query's handler. Unlike a handler passed to [Read], it
// receives a context, through which it can read tables at the same version as
// the state. The query fails if the handler writes to a table, emits an event,
// sets a timer or deletes the entity. The handler may run twice for one call.
func (d Query[S, Q, R]) Read(k *Kind[S], fn func(*Context, S, Q) (R, error)) {
	var zero Q
	var reply R
	k.def.AddQuery(replying(fn), fn == nil, reply)
	d.belongs(k, zero)
}
