package entity

import "fmt"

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
