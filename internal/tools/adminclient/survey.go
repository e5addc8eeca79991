package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding/shardmap"
)

const (
	// maxSurveyed is the maximum number of lanes that SurveyLanes reads from one shard. The limit applies
	// separately to stopped (parked or paused) lanes and to active lanes.
	maxSurveyed = 2000
	// shardWait is how long a query of all shards, such as SurveyLanes, waits for a shard to answer.
	shardWait = 5 * time.Second
)

// Survey is a sample of the lanes that have waiting events or are stopped. It is needed most when the cluster
// is unhealthy, so it is limited in size and skips shards that do not answer.
type Survey struct {
	// Lanes is sorted by state, the most serious first.
	Lanes []Lane
	// Missed has an error message for each shard that failed or did not answer. Cut is set if the list of
	// lanes is truncated, because a shard has more lanes than SurveyLanes reads.
	Missed []string
	Cut    bool
}

var errEnough = errors.New("enough lanes")

// SurveyLanes reads a sample of the lanes that are stopped or have waiting events, from all shards
// concurrently.
func SurveyLanes(ctx context.Context, admin nodev1.AdminServiceClient, cluster *nodev1.StatusResponse, filter *nodev1.LaneFilter) (s Survey) {
	var cut atomic.Bool
	s.Lanes, s.Missed = Gather(ctx, cluster, func(ctx context.Context, shard uint32) (lanes []Lane, err error) {
		for _, stopped := range []bool{true, false} { // stopped lanes first, so that many active ones cannot hide them
			left := maxSurveyed
			stream, err := admin.ListLanes(ctx, &nodev1.ListLanesRequest{Shard: shard, Filter: filter, ParkedOnly: stopped})
			err = Drain(stream, err, func(info *nodev1.LaneInfo) error {
				left--
				if left < 0 {
					return errEnough
				}
				if stopped || info.GetLane().GetStatus() == recordv1.Lane_ACTIVE {
					lanes = append(lanes, Lane{shard, info})
				}
				return nil
			})
			if errors.Is(err, errEnough) {
				cut.Store(true)
			} else if err != nil {
				return lanes, err
			}
		}
		return lanes, nil
	})
	s.Cut = cut.Load()
	slices.SortStableFunc(s.Lanes, func(a, b Lane) int {
		return cmp.Or(a.State().compare(b.State()), cmp.Compare(a.Info.GetDestination().GetKind(), b.Info.GetDestination().GetKind()),
			cmp.Compare(a.Info.GetSource().GetId(), b.Info.GetSource().GetId()))
	})
	return s
}

// Gather runs the callback ask for all shards concurrently, and joins the results. It also returns the error
// of each shard that failed or did not answer in time.
func Gather[T any](ctx context.Context, cluster *nodev1.StatusResponse, ask func(context.Context, uint32) ([]T, error)) (all []T, missed []string) {
	ctx, cancel := context.WithTimeout(ctx, shardWait)
	defer cancel()
	shards := cluster.GetMeta().GetShards()
	lists, errs := make([][]T, len(shards)), make([]error, len(shards))
	var wg sync.WaitGroup
	for i, s := range shards {
		wg.Go(func() {
			errs[i] = route.Descend(ctx, shardmap.Tree(cluster.GetMeta()), s.GetShard(), func(shard uint32) error {
				list, err := ask(ctx, shard)
				if !route.IsSealed(err) {
					lists[i] = append(lists[i], list...)
				}
				return err
			})
		})
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil {
			name, text := fmt.Sprint("shard ", shards[i].GetShard()), Plain(err.Error())
			if !strings.Contains(text, name+" ") {
				text = name + ": " + text
			}
			missed = append(missed, text)
		}
	}
	return slices.Concat(lists...), missed
}

func (s Survey) atLeast() string {
	if s.Cut {
		return "at least "
	}
	return ""
}
