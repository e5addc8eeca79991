package model

import (
	"fmt"

	recordv1 "writ/proto/writ/record/v1"
)

// Ref names an entity. It is always handled as a struct: joining its parts into
// a string could make different entities collide.
type Ref struct {
	Tenant string
	Kind   string
	ID     string
}

// String formats the reference for logs and messages. Do not use the result as a key.
func (r Ref) String() string { return fmt.Sprintf("%s/%s/%q", r.Tenant, r.Kind, r.ID) }

// Address names an entity within the tenant of the entity that uses it.
type Address struct {
	Kind string
	ID   string
}

// To returns the address of an entity in the emitter's tenant.
func To(kind, id string) Address { return Address{Kind: kind, ID: id} }

// Caller identifies the sender of a command. At most one field is set.
type Caller struct {
	// Client is the name of the client's token. It is "anybody" on a cluster without tokens.
	Client string
	// Source is the name of the source whose webhook or record became the command.
	Source string
	// Timer is the name of the timer that fired. For a schedule, it begins with [SchedulePrefix].
	Timer string
	// Job is the name of the batch job that sent the command. A job may send a private command.
	Job string
	// Entity is the entity that has requested the command. It belongs to the same tenant.
	Entity Address
}

// RecordRef returns the form that a reference has in log records.
func RecordRef(r Ref) *recordv1.Ref { return SetRecordRef(&recordv1.Ref{}, r) }

// SetRecordRef is like [RecordRef], but fills and returns an existing message.
func SetRecordRef(to *recordv1.Ref, r Ref) *recordv1.Ref {
	to.Tenant, to.Kind, to.Id = r.Tenant, r.Kind, r.ID
	return to
}

// RefOf is the reverse of [RecordRef]. It returns the zero Ref for nil.
func RefOf(r *recordv1.Ref) Ref { return Ref{Tenant: r.GetTenant(), Kind: r.GetKind(), ID: r.GetId()} }
