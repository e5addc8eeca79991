package console

import (
	"context"
	"net/url"
	"strconv"

	"writ/actors/apps/saga"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// application returns the nodes' metrics of the application. For one kind, it also counts the open sagas.
func (c *console) application(ctx context.Context, q url.Values) (any, error) {
	minutes, err := strconv.ParseUint(q.Get("minutes"), 10, 32)
	if err != nil {
		return nil, invalid("minutes must be a number from 1 to 60")
	}
	kind := q.Get("kind")
	res, err := nodev1.NewMonitorServiceClient(c.Conn).Application(ctx, &nodev1.ApplicationRequest{Minutes: uint32(minutes), Kind: kind})
	answer := object{"metrics": message{res}}
	if err != nil || kind == "" {
		return answer, err
	}
	cluster, err := adminclient.ShardsStatus(ctx, c.admin)
	if err != nil {
		return nil, err
	}
	counted, missed := adminclient.SurveySagas(ctx, c.admin, cluster, &nodev1.ListSagasRequest{Kind: kind, States: saga.OpenStates(), Count: true})
	answer["open"], answer["missed"] = adminclient.SagaGroups(counted.GetCounts()), missed
	return answer, nil
}

// failures returns the latest failures of user code, in all kinds or in one.
func (c *console) failures(ctx context.Context, q url.Values) (any, error) {
	res, err := nodev1.NewMonitorServiceClient(c.Conn).Failures(ctx, &nodev1.FailuresRequest{Kind: q.Get("kind"), KindsOnly: q.Has("kinds_only")})
	return message{res}, err
}
