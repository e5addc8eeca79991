package adminclient

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/status"

	"writ/base/textutil"
	nodev1 "writ/proto/writ/node/v1"
)

// AskNodes calls ask for every node that has not been removed, and returns the answers. If a call fails, it goes on,
// and its error names that node. The answers are nil only if the nodes cannot be listed.
func AskNodes[T any](ctx context.Context, admin nodev1.AdminServiceClient, ask func(node string) (T, error)) ([]T, error) {
	s, err := ShardsStatus(ctx, admin) // a node that does not know the shards does not know the nodes either
	if err != nil {
		return nil, err
	}
	answers, failed := []T{}, []error{}
	for _, node := range NodeNames(s) {
		if answer, err := ask(node); err != nil {
			failed = append(failed, fmt.Errorf("%s: %s", node, textutil.OneLine(status.Convert(err).Message())))
		} else {
			answers = append(answers, answer)
		}
	}
	if len(failed) > 0 {
		err = fmt.Errorf("%s did not answer: run the command again when all nodes are up\n%w", count(len(failed), "node"), errors.Join(failed...))
	}
	return answers, err
}

// PlanForgetCrashes plans to clear one crash record, or all if what is empty. It asks every node, because each keeps its
// own crash counts.
func PlanForgetCrashes(admin nodev1.AdminServiceClient, what string) Operation[[]*nodev1.ForgetCrashesResponse] {
	return func(ctx context.Context, dryRun bool) ([]*nodev1.ForgetCrashesResponse, error) {
		all, err := AskNodes(ctx, admin, func(node string) (*nodev1.ForgetCrashesResponse, error) {
			if !dryRun {
				return admin.ForgetCrashes(ctx, &nodev1.ForgetCrashesRequest{Node: node, What: what})
			}
			res, err := admin.ListCrashes(ctx, &nodev1.ListCrashesRequest{Node: node})
			list := slices.DeleteFunc(res.GetCrashes(), func(crash *nodev1.Crash) bool { return what != "" && crash.GetWhat() != what })
			return &nodev1.ForgetCrashesResponse{Node: node, Forgotten: uint32(len(list))}, err
		})
		if err == nil && what != "" && !slices.ContainsFunc(all, func(res *nodev1.ForgetCrashesResponse) bool { return res.GetForgotten() > 0 }) {
			err = errors.New("no node has such a crash record: nothing was changed")
		}
		return all, err
	}
}

// PlanAccept plans to accept the changes because of which a node refuses to serve. It accepts only those that it has
// just listed.
func PlanAccept(admin nodev1.AdminServiceClient, node string) Operation[*nodev1.AcceptKindsResponse] {
	return func(ctx context.Context, dryRun bool) (*nodev1.AcceptKindsResponse, error) {
		res, err := admin.AcceptKinds(ctx, &nodev1.AcceptKindsRequest{Node: node})
		if dryRun || len(res.GetChanges()) == 0 {
			return res, err
		}
		return admin.AcceptKinds(ctx, &nodev1.AcceptKindsRequest{Node: node, Changes: res.GetChanges()})
	}
}
