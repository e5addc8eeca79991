package query

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// command stores a key. With a reason it is a rejection, which gives the entity no state.
func (s *splitting) command(id, key string, at int64, reason string) {
	ref := model.Ref{Tenant: "t", Kind: "memo", ID: id}
	commit := &recordv1.Commit{
		Entity: model.RecordRef(ref), BaseVersion: s.versions[id],
		Key:     &recordv1.Key{CommandType: "c", Key: []byte(key), FingerprintAlgorithm: model.FingerprintAlgorithm, Fingerprint: []byte("f"), AcceptedAt: at, ExpiresAt: int64(time.Hour)},
		Outcome: &recordv1.Outcome{Decision: recordv1.Outcome_REJECTED, Reason: reason, Version: s.versions[id] + 1},
	}
	if reason == "" {
		commit.Outcome.Decision = recordv1.Outcome_EXECUTED
		commit.Mutations = []*recordv1.Mutation{{Bucket: recordv1.Bucket_STATE, Value: &recordv1.Payload{Type: "writ.testing.v1.Told"}}}
	}
	s.leader(s.now.Locate(ref)).Propose(&recordv1.Record{Body: &recordv1.Record_Commit{Commit: commit}}, s.must)
	s.versions[id]++
}

func TestSearchForCommands(t *testing.T) {
	t.Parallel()
	s := newSplitting(t, 2, 2*stepEntities+500) // they have no keys, so some steps find nothing
	s.command("a", "k1", 10, "")
	s.command("a", "k2", 20, "NO")
	s.command("a", "\xff", 20, "")
	s.command("b", "k1", 30, model.ReplyTimeout)
	s.command("never-created", "k1", 40, "NO")
	s.command("z-last-of-them-all", "k3", 50, "")
	all := []string{"a k2 rejected", "a \xff executed", "a k1 executed", "b k1 unknown", "never-created k1 rejected", "z-last-of-them-all k3 executed"}

	find := func(req *nodev1.FindCommandsRequest, afterFirstStep func()) (found []string, steps int) {
		req.Tenant, req.Kind = "t", "memo"
		for more := true; more; more = req.GetPageToken() != "" {
			res, err := s.FindCommands(t.Context(), req)
			s.must(err)
			if size := req.GetPageSize(); size > 0 && len(res.GetCommands()) > int(size) {
				t.Errorf("a step has %d commands, want at most %d", len(res.GetCommands()), size)
			}
			for _, c := range res.GetCommands() {
				found = append(found, fmt.Sprintf("%s %s %s", c.GetId(), placeOfFound(c).GetKey(), c.GetOutcome()))
			}
			req.PageToken, steps = res.GetNextPageToken(), steps+1
			if steps == 1 && afterFirstStep != nil {
				afterFirstStep()
			}
		}
		return found, steps
	}
	for _, c := range []struct {
		req  *nodev1.FindCommandsRequest
		want []string
	}{
		{&nodev1.FindCommandsRequest{}, all},
		{&nodev1.FindCommandsRequest{PageSize: 2}, all},
		{&nodev1.FindCommandsRequest{Key: []byte("k1")}, all[2:5]},
		{&nodev1.FindCommandsRequest{Since: 20, Until: 40}, []string{all[0], all[1], all[3]}},
		{&nodev1.FindCommandsRequest{Outcome: "rejected"}, []string{all[0], all[4]}},
		{&nodev1.FindCommandsRequest{Outcome: "unknown"}, all[3:4]},
		{&nodev1.FindCommandsRequest{Prefix: "never"}, all[4:5]},
	} {
		if got, steps := find(c.req, nil); !slices.Equal(got, c.want) || steps < 2 && c.req.GetPrefix() == "" {
			t.Errorf("%v: found %q in %d steps, want %q in several", c.req, got, steps, c.want)
		}
	}
	if got, _ := find(&nodev1.FindCommandsRequest{PageSize: 1}, func() { s.split(0); s.split(1) }); !slices.Equal(got, all) {
		t.Errorf("across splits: found %q, want %q", got, all)
	}
	for want, req := range map[string]*nodev1.FindCommandsRequest{
		"no outcome": {Kind: "memo", Outcome: "failed"}, "period is empty": {Kind: "memo", Since: 2, Until: 1},
		"another search": {Kind: "memo", PageToken: "x"}, "not registered": {Kind: "nemo"},
	} {
		if _, err := s.FindCommands(t.Context(), req); model.ReasonOf(err) == "" || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %q", req, err, want)
		}
	}
}
