package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"writ/base/testutil"
)

func serveNATS(dir, address, member string, members []string) error {
	own, cluster := netip.MustParseAddrPort(address), netip.MustParseAddrPort(member)
	s, err := server.NewServer(&server.Options{
		ServerName: filepath.Base(dir), Host: own.Addr().String(), Port: int(own.Port()),
		JetStream: true, StoreDir: dir, SyncAlways: true,
		JetStreamLimits: server.JSLimitOpts{MaxBatchInflightPerStream: 1000},
		Cluster:         server.ClusterOpts{Name: "peers", Host: cluster.Addr().String(), Port: int(cluster.Port())},
		Routes:          server.RoutesFromStr("nats://" + strings.Join(members, ",nats://")),
	})
	if err != nil {
		return err
	}
	s.ConfigureLogger()
	s.Start()
	s.WaitForShutdown()
	return errors.New("the server has ended")
}

// jetStreamStore writes atomic batches to the streams "accounts" and "statements". Under
// its name each has the subjects state.ENTITY and key.KEY; the first also has event.KEY.
type jetStreamStore struct {
	streams              [2]stream
	outbox               jetstream.Consumer
	batches              atomic.Int64
	accounts, statements []cached
}

// stream has a connection of its own to its leader, because another server would forward each message.
type stream struct {
	jetstream.Stream
	conn *nats.Conn
}

func openStream(ctx context.Context, js jetstream.JetStream, name string, endpoints []string) (s stream, err error) {
	if s.Stream, err = js.CreateStream(ctx, jetstream.StreamConfig{
		Name: name, Subjects: []string{name + ".>"}, Replicas: len(endpoints), AllowAtomicPublish: true, MaxMsgsPerSubject: 1,
	}); err != nil {
		return s, err
	}
	leader, err := memberIndex(s.CachedInfo().Cluster.Leader)
	if err != nil {
		return s, err
	}
	if s.conn, err = nats.Connect(endpoints[leader]); err != nil {
		return s, err
	}
	if js, err = jetstream.New(s.conn); err == nil {
		s.Stream, err = js.Stream(ctx, name)
	}
	return s, err
}

func openJetStream(ctx context.Context, endpoints []string) (store, error) {
	s := &jetStreamStore{accounts: make([]cached, entities), statements: make([]cached, entities)}
	var conn *nats.Conn
	if err := testutil.Poll(ctx, "connect to JetStream", func(context.Context) (err error) {
		conn, err = nats.Connect(strings.Join(endpoints, ","))
		return err
	}); err != nil {
		return nil, err
	}
	defer conn.Close()
	js, err := jetstream.New(conn)
	if err != nil {
		return nil, err
	}
	return s, testutil.Poll(ctx, "create the streams", func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(ctx, time.Second) // without a leader nobody answers
		defer cancel()
		for i, name := range []string{"accounts", "statements"} {
			if s.streams[i], err = openStream(ctx, js, name, endpoints); err != nil {
				return err
			}
		}
		s.outbox, err = s.streams[0].CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{
			Durable: "relay", FilterSubject: "accounts.event.>", AckWait: time.Minute, MaxAckPending: 4096,
		})
		return err
	})
}

// put is a message that is stored only if its subject is at a revision.
func put(subject string, revision int64, data []byte) *nats.Msg {
	return &nats.Msg{Subject: subject, Data: data, Header: nats.Header{jetstream.ExpectedLastSubjSeqHeader: {strconv.FormatInt(revision, 10)}}}
}

// publish stores all messages or none, and returns the revision of the last.
func (s *jetStreamStore) publish(ctx context.Context, to stream, batch ...*nats.Msg) (int64, error) {
	id, last := strconv.FormatInt(s.batches.Add(1), 36), batch[len(batch)-1]
	for i, m := range batch {
		m.Header.Set("Nats-Batch-Id", id)
		m.Header.Set("Nats-Batch-Sequence", strconv.Itoa(i+1))
		if m != last {
			if err := to.conn.PublishMsg(m); err != nil {
				return 0, err
			}
		}
	}
	last.Header.Set("Nats-Batch-Commit", "1")
	reply, err := to.conn.RequestMsgWithContext(ctx, last)
	if err != nil {
		return 0, err
	}
	var ack struct {
		Error *jetstream.APIError
		Seq   int64
	}
	if err = json.Unmarshal(reply.Data, &ack); ack.Error != nil {
		return 0, ack.Error
	}
	return ack.Seq, err
}

// commit publishes again while the server says that a subject's last write is still under way.
func (s *jetStreamStore) commit(ctx context.Context, to stream, batch ...*nats.Msg) (int64, error) {
	const underWay = 10164
	for {
		revision, err := s.publish(ctx, to, batch...)
		if e, ok := errors.AsType[*jetstream.APIError](err); !ok || e.ErrorCode != underWay {
			return revision, err
		}
	}
}

func (s *jetStreamStore) execute(ctx context.Context, c command) (tally, error) {
	key, account := "accounts.key."+c.name(), &s.accounts[c.entity()]
	account.mu.Lock()
	defer account.mu.Unlock()
	next := account.plus(c.effect())
	revision, refused := s.commit(ctx, s.streams[0], put(key, 0, next.bytes()), put("accounts.event."+c.name(), 0, c),
		put("accounts.state."+strconv.Itoa(c.entity()), account.revision, next.bytes()))
	if refused == nil {
		account.tally, account.revision = next, revision
		return next, nil
	}
	stored, err := s.streams[0].GetLastMsgForSubject(ctx, key)
	if err != nil {
		return tally{}, errors.Join(refused, err)
	}
	return tallyOf(stored.Data), nil
}

// read asks the stream's leader, which answers without a round trip to its followers.
func (s *jetStreamStore) read(ctx context.Context, account int) (t tally, err error) {
	stored, err := s.streams[0].GetLastMsgForSubject(ctx, "accounts.state."+strconv.Itoa(account))
	if err != nil {
		return t, err
	}
	return tallyOf(stored.Data), nil
}

func (s *jetStreamStore) relay(ctx context.Context) error {
	events := make(chan jetstream.Msg, 1<<17)
	if _, err := s.outbox.Consume(func(m jetstream.Msg) { events <- m }, jetstream.PullMaxMessages(1000)); err != nil {
		return err
	}
	return repeat(func() error { return s.apply(ctx, gather(events, relayBatch)) })
}

func (s *jetStreamStore) apply(ctx context.Context, events []jetstream.Msg) error {
	var batch []*nats.Msg
	var changed []int
	for _, m := range events {
		c := command(m.Data())
		batch, changed = append(batch, put("statements.key."+c.name(), 0, nil)), append(changed, c.entity())
		s.statements[c.entity()].tally = s.statements[c.entity()].plus(c.effect())
	}
	slices.Sort(changed)
	changed = slices.Compact(changed)
	for _, e := range changed {
		batch = append(batch, put("statements.state."+strconv.Itoa(e), s.statements[e].revision, s.statements[e].bytes()))
	}
	revision, err := s.commit(ctx, s.streams[1], batch...)
	if err != nil {
		return err
	}
	for i, e := range changed {
		s.statements[e].revision = revision - int64(len(changed)-1-i)
	}
	for _, m := range events[:len(events)-1] {
		err = errors.Join(err, m.Ack())
	}
	return errors.Join(err, events[len(events)-1].DoubleAck(ctx)) // acks are handled in order
}

func (s *jetStreamStore) audit(ctx context.Context) (a audit, _ error) {
	outbox, err := s.outbox.Info(ctx)
	if err != nil {
		return a, err
	}
	a.Outbox = int64(outbox.NumPending) + int64(outbox.NumAckPending)
	if a.Outbox > 0 {
		return a, nil
	}
	for i, sum := range []*tally{&a.Accounts, &a.Statements} {
		name := s.streams[i].CachedInfo().Config.Name
		keys, err := s.reader(ctx, i, name+".key.>")
		if err != nil {
			return a, err
		}
		a.Keys += int64(keys.CachedInfo().NumPending)
		states, err := s.reader(ctx, i, name+".state.>")
		if err != nil {
			return a, err
		}
		for left := int(states.CachedInfo().NumPending); left > 0 && ctx.Err() == nil; {
			piece, err := states.Fetch(min(left, auditPiece))
			if err != nil {
				return a, err
			}
			for m := range piece.Messages() {
				*sum, left = sum.plus(tallyOf(m.Data())), left-1
			}
			if err := piece.Error(); err != nil {
				return a, err
			}
		}
	}
	return a, ctx.Err()
}

// reader is a temporary consumer of some subjects of a stream.
func (s *jetStreamStore) reader(ctx context.Context, stream int, subjects string) (jetstream.Consumer, error) {
	return s.streams[stream].CreateConsumer(ctx, jetstream.ConsumerConfig{
		FilterSubject: subjects, AckPolicy: jetstream.AckNonePolicy, Replicas: 1, MemoryStorage: true, InactiveThreshold: time.Minute,
	})
}
