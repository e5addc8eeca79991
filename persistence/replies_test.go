package persistence_test

import (
	"slices"
	"testing"

	"writ/base/model"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

func replyMutation(key string, remove bool) *recordv1.Mutation {
	m := &recordv1.Mutation{Bucket: recordv1.Bucket_TIMERS, Subkey: []byte(model.ReplyTimer("test.Do", key)), Delete: remove}
	if !remove {
		m.Value = payload("pending")
	}
	return m
}

// completes has a commit complete the replies to keys.
func (l *leader) completes(c *recordv1.Commit, keys ...string) {
	for _, key := range keys {
		done := &recordv1.Commit{BaseVersion: c.GetBaseVersion()}
		l.key(done, key)
		c.Completed = append(c.Completed, &recordv1.KeyRecord{Key: done.GetKey(), Outcome: done.GetOutcome()})
		c.Mutations = append(c.Mutations, replyMutation(key, true))
	}
}

// pendingShard has an entity with the pending keys a, b and c, and a timer of its own.
func pendingShard(t *testing.T) *shard {
	t.Helper()
	s := newShard(t, create(t, config(t)))
	r, c := s.commit(ref("alice"))
	c.Mutations = append(c.Mutations, replyMutation("a", false), replyMutation("b", false), replyMutation("c", false),
		&recordv1.Mutation{Bucket: recordv1.Bucket_TIMERS, Subkey: []byte(model.ReplyPrefix + "own"), Value: payload("timer")})
	s.must(r)
	return s
}

func TestCompletionStoresKeys(t *testing.T) {
	t.Parallel()
	s, alice := pendingShard(t), ref("alice")
	flush(t, s.Store)
	r, c := s.commit(alice)
	s.key(c, "own")
	s.completes(c, "a", "c")
	s.must(r)
	for range 2 {
		for key, want := range map[string]string{"a": "done a", "b": "", "c": "done c", "own": "done own"} {
			if stored, err := s.Key(alice, "test.Do", []byte(key)); err != nil || string(stored.GetOutcome().GetReply().GetData()) != want {
				t.Errorf("key %s holds %v: %v", key, stored, err)
			}
		}
		names, err := s.ReplyTimers(alice)
		if err != nil || !slices.Equal(names, []string{model.ReplyTimer("test.Do", "b")}) {
			t.Errorf("pending are %q: %v", names, err)
		}
		if rec, err := s.Entity(alice); err != nil || rec.GetReplies() != 1 || rec.GetDecided() != 3 || audit(t, s.Store).KeysLive != 3 {
			t.Errorf("the record is %v: %v", rec, err)
		}
		flush(t, s.Store)
	}
}

func TestPendingKeysRefused(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*shard, *recordv1.Commit){
		"a pending key is stored":      func(s *shard, c *recordv1.Commit) { s.key(c, "a") },
		"stored and completed":         func(s *shard, c *recordv1.Commit) { s.key(c, "a"); s.completes(c, "a") },
		"completed twice":              func(s *shard, c *recordv1.Commit) { s.completes(c, "a", "a") },
		"completed, but never pending": func(s *shard, c *recordv1.Commit) { s.completes(c, "z") },
		"completed, and still pending": func(s *shard, c *recordv1.Commit) { s.completes(c, "a"); c.Mutations = c.GetMutations()[:1] },
	} {
		s := pendingShard(t)
		r, c := s.commit(ref("alice"))
		change(s, c)
		if err := s.try(r)[0]; persistence.Refused(err) != "key" {
			t.Errorf("%s: %v", name, err)
		}
	}
}
