package actors_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors"
	"writ/actors/entity"
	writv1 "writ/proto/writ/v1"
)

// deploy replaces the runtime by one with other kinds, on the same stores, after a pause.
func (w *world) deploy(down time.Duration, kinds ...entity.Definer) {
	w.t.Helper()
	var err error
	if w.cfg.Registry, err = entity.NewRegistry(kinds...); err != nil {
		w.t.Fatal(err)
	}
	noError(w.t, w.rt.Close(w.t.Context()))
	<-time.After(down)
	if w.rt, err = actors.New(w.cfg); err != nil {
		w.t.Fatal(err)
	}
	for i, store := range w.stores {
		noError(w.t, w.rt.Open(uint32(i), store))
		w.lead(i)
	}
}

func TestScheduleFollowsTheProgram(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { // begins at midnight
		t.Helper()
		var fired []string
		w := newWorld(t, worldConfig{shards: 2, generation: time.Hour})
		for _, step := range []struct {
			name, command          string
			down, every, after, up time.Duration // minutes
			want                   string
		}{
			{"new", "a", 0, 10, 3, 15, "a@03 a@13"},
			{"restarted", "a", 0, 10, 3, 10, "a@23"},
			{"another command, one time owed", "delete", 10, 10, 3, 10, "delete@33 delete@43"},
			{"other times", "b", 0, 4, 0, 9, "b@48 b@52"},
			{"parked", "panic", 0, 4, 0, 7, ""},
			{"fixed", "b", 0, 4, 0, 4, "b@56 b@04"},
			{"removed", "", 0, 0, 0, 10, ""},
		} {
			k := kind("counter", hooks{command: func(c *entity.Context, _ *num, what string) error {
				switch what {
				case "panic":
					panic(what)
				case "delete":
					c.Delete()
				}
				fired = append(fired, what+c.Due().Format("@04"))
				return nil
			}})
			if step.command != "" {
				entity.Singleton(k, "x", "job", entity.Timer{CatchUp: entity.CatchUpOnce, Every: step.every * time.Minute, After: step.after * time.Minute, Command: &text{Value: step.command}}, "t")
			}
			fired = nil
			w.deploy(step.down*time.Minute, k)
			<-time.After(step.up * time.Minute)
			synctest.Wait()
			if got := strings.Join(fired, " "); got != step.want {
				t.Errorf("%s: fired %q, want %q", step.name, got, step.want)
			}
		}
		x := ref("counter", "x")
		if names, err := w.stores[w.shard(x)].TimerNames(x, 10); len(names) > 0 || err != nil {
			t.Errorf("timers left: %v, %v", names, err)
		}
	})
}

func TestUpgradeOfAStoredState(t *testing.T) {
	t.Parallel()
	old := entity.NewKind[*text]("counter")
	entity.Handle(old, func(_ *entity.Context, s, cmd *text) (*text, error) { s.Value = cmd.GetValue(); return s, nil })
	w, x := newWorld(t, worldConfig{kinds: []entity.Definer{old}}), ref("counter", "x")
	w.must(x, "1", &text{Value: "abc"})
	k := kind("counter", hooks{})
	entity.Upgrade(k, func(s *text) *num { return &num{Value: int64(len(s.GetValue()))} })
	w.deploy(0, k)
	stale, err := w.readWith(x, func(r *writv1.ReadRequest) { r.Consistency = writv1.Consistency_STALE })
	if value, version := w.read(x); err != nil || unpack(t, stale.GetState()) != 3 || value != 3 || version != 1 {
		t.Errorf("%d at version %d; stale: %v, %v", value, version, stale, err)
	}
	w.must(x, "2", &num{Value: 1})
	w.deploy(0, kind("counter", hooks{}))
	w.wantValue(x, 4)
}
