package replica

import (
	"fmt"
	"testing"
	"time"

	"writ/persistence/replica/internal/raftlog"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
)

func TestCommitTimesStaySmallAndAccurate(t *testing.T) {
	t.Parallel()
	const seconds = 10_000
	var times commitTimes
	now := time.Now()
	for i := range uint64(seconds) {
		now = now.Add(time.Second)
		times.add(i+1, 0, now)
	}
	for index := range uint64(seconds) {
		if got, want := times.lag(index, now), time.Duration(seconds-index-1)*time.Second; got > want || got < want*2/3 || len(times) > maxCommitMarks {
			t.Fatalf("the lag after entry %d is %v by %d marks, want about %v", index, got, len(times), want)
		}
	}
}

// A follower whose applier stays behind never reaches the latest commit, but its data still gets younger.
func TestAgeOfABusyFollowerIsAnUpperBound(t *testing.T) {
	for _, behind := range []uint64{0, 1, 7, 300} {
		var f freshness
		at := func(index uint64) time.Time { return time.Unix(int64(index), 0) } // one entry per second
		for commit := behind + 1; commit < 2000; commit++ {
			applied := commit - behind
			f.hear(commitMark{commit, at(commit)}, applied)
			asOf := f.asOf(applied)
			if asOf.After(at(applied)) || commit > 1000 && asOf.Before(at(applied-behind)) {
				t.Fatalf("%d entries behind: the data of %v is reported as that of %v", behind, at(applied), asOf)
			}
		}
	}
}

// throttledThree starts three nodes, of which c stops reading large messages after 100 KiB.
func throttledThree(t *testing.T) (*cluster, *throttle) {
	t.Helper()
	link := newThrottle(100 << 10)
	c := newCluster(t, 3, func(config *Config) {
		fewTrailingLogs(config)
		config.Timing.RPC = time.Hour
		if config.Node == "c" {
			config.Listener = throttledListener{config.Listener, link}
		}
	})
	return c, link
}

func TestBacklogCountsAsLagAndDoesNotDelayTheMetaGroup(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c, link := throttledThree(t)
		c.startAll(1)
		metas := map[string]*Meta{}
		for name, first := range map[string][]Server{"a": {c.server("a", 1)}, "c": nil} {
			m, err := c.host(name).OpenMeta(MetaConfig{Generation: 1, Bootstrap: first})
			noError(t, err)
			metas[name] = m
		}
		eventually(t, "a meta leader", metas["a"].IsLeader)
		noError(t, metas["a"].AddLearner(t.Context(), c.server("c", 1)))
		c.moveTo("a")
		c.write(0, "large", 0, noise(200<<10))
		awaitShut(t, link)
		noError(t, metas["a"].Update(t.Context(), func(s *nodev1.MetaState) error { s.Replication = 7; return nil }))
		eventually(t, "the change on c", func() bool { return metas["c"].State().GetReplication() == 7 })

		lags := func() (byLeader, own time.Duration) {
			return c.host("a").Replica(0).Status().FollowerLag["c"], c.host("c").Replica(0).Status().Lag
		}
		<-time.After(10 * time.Second)
		if byLeader, own := lags(); min(byLeader, own) < 9*time.Second || max(byLeader, own) > 11*time.Second {
			t.Errorf("after 10 s, the leader sees a lag of %v, and the follower one of %v", byLeader, own)
		}
		age := func() time.Duration { return time.Since(c.host("c").Replica(0).Status().AsOf) }
		if got := age(); got < 10*time.Second || got > 12*time.Second {
			t.Errorf("a follower that hears its leader, but lacks an entry since 10 s, reports the age %v", got)
		}
		link.release()
		eventually(t, "the lag to end", func() bool { byLeader, own := lags(); return byLeader+own == 0 && age() < time.Second })
	})
}

func TestIdleNodeMeasuresItsDiskOnRequest(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, nil)
		synced := func() bool {
			<-time.After(time.Second)
			return c.host("a").TakeMeasurements().Sync > 0
		}
		c.write(0, "e", 0, "x")
		afterWrite, idle := synced(), synced()
		c.host("a").ProbeDisk()
		if afterProbe := synced(); !afterWrite || idle || !afterProbe {
			t.Errorf("a sync was measured after a write: %v, while idle: %v, after a probe: %v", afterWrite, idle, afterProbe)
		}
		noError(t, c.stop("a"))
		c.startAll(1)
		c.write(0, "e", 1, "y")
	})
}

func TestSnapshotOutlivesItsLeader(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c, link := throttledThree(t)
		log := &told{}
		c.logs = log
		a := leaderWithShortLog(t, c)
		b := addLearner(t, c, a)
		c.wantEverywhere(0, "early99", noise(4<<10))
		noError(t, a.Promote(t.Context(), b.self))
		<-time.After(2 * pinAfter)
		learner := c.open("c", shardConfig(0, 3, nil))
		noError(t, a.AddLearner(t.Context(), learner.self))
		awaitShut(t, link)
		for i := range 200 {
			c.write(0, fmt.Sprint("late", i), 0, "x")
		}
		b.trim(raftlog.MinTrailing)
		for _, node := range []string{"b", "a", "b"} {
			c.moveTo(node)
			<-time.After(3 * time.Second)
		}
		link.release()
		c.wantEverywhere(0, "late199", "x")
		c.wantEqualHashes(0, "after")
		b.snapshotFiles.mu.Lock()
		defer b.snapshotFiles.mu.Unlock()
		if n := log.count("snapshot installed"); n != 2 || b.snapshotFiles.latest != nil {
			t.Errorf("b and c have installed %d snapshots, and the new leader's copy is %v", n, b.snapshotFiles.latest)
		}
	})
}
