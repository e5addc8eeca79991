package entity

import "writ/base/model"

// Ref names an entity. It is always handled as a struct: joining its parts into
// a string could make different entities collide.
//
// Its fields are the strings Tenant, Kind and ID. Its method String formats it for logs and messages.
type Ref = model.Ref

// Address names an entity within the tenant of the entity that uses it.
//
// Its fields are the strings Kind and ID.
type Address = model.Address

// To returns the address of an entity in the emitter's tenant.
func To(kind, id string) Address { return model.To(kind, id) }

// Caller identifies the sender of a command. At most one field is set.
//
// Its fields are:
//   - Client, the name of the client's token, or "anybody" on a cluster without tokens
//   - Source, the name of the source whose webhook or record became the command
//   - Timer, the name of the timer that fired, which begins with [SchedulePrefix] for a schedule
//   - Job, the name of the batch job that sent the command
//   - Entity, the [Address] of the entity that has requested the command
type Caller = model.Caller
