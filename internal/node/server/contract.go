package server

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/internal/services/guarantee"
	nodev1 "writ/proto/writ/node/v1"
)

// SetContract implements AdminService. The contract is changed on the leader of
// the meta group.
func (a *admin) SetContract(ctx context.Context, req *nodev1.SetContractRequest) (*nodev1.SetContractResponse, error) {
	var changed *nodev1.Contract
	err := a.Meta.Update(ctx, func(s *nodev1.MetaState) error {
		if s.GetContract() == nil {
			return model.Errorf(model.NotExecuted, "the cluster has no contract yet: try again")
		}
		changed = proto.CloneOf(s.GetContract())
		guarantee.Amend(changed, req)
		if err := errors.Join(guarantee.CheckAmended(changed, a.node.Registry), a.node.Sources.CheckContract(changed, s.GetSources())); err != nil {
			return model.Errorf(model.Invalid, "%v", err)
		}
		s.Contract = changed
		return nil
	})
	return &nodev1.SetContractResponse{Contract: changed}, err
}
