package main

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"strconv"
	"strings"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
)

func serveEtcd(dir, address, member string, members []string) error {
	c := embed.NewConfig()
	c.Name, c.Dir, c.LogLevel = member, dir, "error"
	c.ListenClientUrls, c.ListenPeerUrls = []url.URL{{Scheme: "http", Host: address}}, []url.URL{{Scheme: "http", Host: member}}
	c.AdvertiseClientUrls, c.AdvertisePeerUrls = c.ListenClientUrls, c.ListenPeerUrls
	var cluster []string
	for _, m := range members {
		cluster = append(cluster, m+"=http://"+m)
	}
	c.InitialCluster = strings.Join(cluster, ",")
	server, err := embed.StartEtcd(c)
	if err != nil {
		return err
	}
	return <-server.Err()
}

// etcdBatch keeps a transaction within etcd's 128 operations.
const etcdBatch = 60

var errOtherWriter = errors.New("a conditional write has failed, though nobody else writes")

// etcdStore has the keys a/ACCOUNT, s/STATEMENT, k/c/COMMAND, k/e/EVENT and o/EVENT.
type etcdStore struct {
	client               *etcd.Client
	accounts, statements []cached
}

func openEtcd(ctx context.Context, endpoints []string) (store, error) {
	for _, address := range endpoints {
		if err := awaitPort(ctx, address); err != nil {
			return nil, err
		}
	}
	c, err := etcd.New(etcd.Config{Endpoints: endpoints})
	if err != nil {
		return nil, err
	}
	if _, err = c.Get(ctx, "ready"); err != nil { // waits for a leader
		return nil, err
	}
	for _, address := range endpoints {
		if status, err := c.Status(ctx, address); err == nil && status.Leader == status.Header.MemberId {
			c.SetEndpoints(address) // a follower would forward each write
			return &etcdStore{c, make([]cached, entities), make([]cached, entities)}, nil
		}
	}
	return nil, errors.New("no member of etcd says that it leads")
}

func at(key string, revision int64) etcd.Cmp {
	return etcd.Compare(etcd.ModRevision(key), "=", revision)
}

func (s *etcdStore) execute(ctx context.Context, c command) (tally, error) {
	key, name, account := "k/c/"+c.name(), "a/"+strconv.Itoa(c.entity()), &s.accounts[c.entity()]
	account.mu.Lock()
	defer account.mu.Unlock()
	next := account.plus(c.effect())
	value := string(next.bytes())
	txn, err := s.client.Txn(ctx).If(at(key, 0), at(name, account.revision)).
		Then(etcd.OpPut(name, value), etcd.OpPut(key, value), etcd.OpPut("o/"+c.name(), string(c))).Else(etcd.OpGet(key)).Commit()
	if err != nil {
		return tally{}, err
	}
	if txn.Succeeded {
		account.tally, account.revision = next, txn.Header.Revision
		return next, nil
	}
	if stored := txn.Responses[0].GetResponseRange().Kvs; len(stored) > 0 {
		return tallyOf(stored[0].Value), nil
	}
	return tally{}, errOtherWriter
}

func (s *etcdStore) read(ctx context.Context, account int) (t tally, err error) {
	found, err := s.client.Get(ctx, "a/"+strconv.Itoa(account))
	if err != nil || len(found.Kvs) == 0 {
		return t, err
	}
	return tallyOf(found.Kvs[0].Value), nil
}

func (s *etcdStore) relay(ctx context.Context) error {
	var queues [relays]chan command // a statement belongs to one of them
	applied := make(chan string, 1<<20)
	watch := s.client.Watch(ctx, "o/", etcd.WithPrefix(), etcd.WithRev(1), etcd.WithFilterDelete())
	steps := []func() error{func() error {
		news := <-watch
		for _, e := range news.Events {
			queues[command(e.Kv.Value).entity()%relays] <- e.Kv.Value
		}
		return news.Err()
	}, func() error {
		var deletes []etcd.Op
		for _, name := range gather(applied, relayBatch) {
			deletes = append(deletes, etcd.OpDelete("o/"+name))
		}
		_, err := s.client.Txn(ctx).Then(deletes...).Commit()
		return err
	}}
	for i := range queues {
		queues[i] = make(chan command, 1<<18)
		steps = append(steps, func() error { return s.apply(ctx, gather(queues[i], etcdBatch), applied) })
	}
	return repeat(steps...)
}

func (s *etcdStore) apply(ctx context.Context, events []command, applied chan<- string) error {
	var conditions []etcd.Cmp
	var puts []etcd.Op
	changed := map[string]*cached{}
	for _, c := range events {
		key, statement := "k/e/"+c.name(), &s.statements[c.entity()]
		conditions, puts = append(conditions, at(key, 0)), append(puts, etcd.OpPut(key, ""))
		statement.tally, changed["s/"+strconv.Itoa(c.entity())] = statement.plus(c.effect()), statement
	}
	for name, statement := range changed {
		conditions, puts = append(conditions, at(name, statement.revision)), append(puts, etcd.OpPut(name, string(statement.bytes())))
	}
	txn, err := s.client.Txn(ctx).If(conditions...).Then(puts...).Commit()
	if err != nil || !txn.Succeeded {
		return cmp.Or(err, errOtherWriter)
	}
	for _, statement := range changed {
		statement.revision = txn.Header.Revision
	}
	for _, c := range events {
		applied <- c.name()
	}
	return nil
}

func (s *etcdStore) audit(ctx context.Context) (a audit, _ error) {
	for _, c := range []struct {
		prefix string
		count  *int64
	}{{"o/", &a.Outbox}, {"k/", &a.Keys}} {
		found, err := s.client.Get(ctx, c.prefix, etcd.WithPrefix(), etcd.WithCountOnly())
		if err != nil {
			return a, err
		}
		*c.count = found.Count
		if a.Outbox > 0 {
			return a, nil // the rest would hold up a relay that is behind
		}
	}
	for prefix, sum := range map[string]*tally{"a/": &a.Accounts, "s/": &a.Statements} {
		for from, more := prefix, true; more; {
			piece, err := s.client.Get(ctx, from, etcd.WithRange(etcd.GetPrefixRangeEnd(prefix)), etcd.WithLimit(auditPiece))
			if err != nil {
				return a, err
			}
			for _, kv := range piece.Kvs {
				*sum, from = sum.plus(tallyOf(kv.Value)), string(kv.Key)+"\x00"
			}
			more = piece.More
		}
	}
	return a, nil
}
