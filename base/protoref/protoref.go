package protoref

import (
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// Of returns the record form of r.
func Of(r model.Ref) *recordv1.Ref { return Set(&recordv1.Ref{}, r) }

// Set is like [Of], but fills and returns an existing message.
func Set(to *recordv1.Ref, r model.Ref) *recordv1.Ref {
	to.Tenant, to.Kind, to.Id = r.Tenant, r.Kind, r.ID
	return to
}

// Entity is the reverse of [Of]. It returns the zero Ref for nil.
func Entity(r *recordv1.Ref) model.Ref {
	return model.Ref{Tenant: r.GetTenant(), Kind: r.GetKind(), ID: r.GetId()}
}
