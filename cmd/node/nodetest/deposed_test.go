package nodetest_test

import (
	"context"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/socket"
	"writ/cmd/node/node"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/check"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
)

// resettingNetwork can reset and refuse the connections between nodes. The followers of a leader that is cut off
// in this way elect another at once, while it believes for about a second that it still leads.
type resettingNetwork struct {
	*virtual.Network
	mu      sync.Mutex
	origins map[net.Conn]string
	refuses func(origin, address string) bool
}

func (n *resettingNetwork) Dial(ctx context.Context, origin, address string) (net.Conn, error) {
	conn, err := n.Network.Dial(ctx, origin, address)
	if err != nil || origin == "" {
		return conn, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.refuses != nil && n.refuses(origin, address) {
		_ = conn.Close()
		return nil, syscall.ECONNREFUSED
	}
	n.origins[conn] = origin
	return conn, nil
}

func (n *resettingNetwork) refuse(which func(origin, address string) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refuses = which
	for conn, origin := range n.origins {
		if which != nil && which(origin, conn.RemoteAddr().String()) {
			_ = conn.Close()
		}
	}
}

func TestStreamedReadsFromADeposedLeader(t *testing.T) {
	virtual.Test(t, testStreamedReadsFromADeposedLeader)
}

func testStreamedReadsFromADeposedLeader(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	network := &resettingNetwork{Network: virtual.NewNetwork(), origins: map[net.Conn]string{}}
	socket.Replace(network)
	c := secured.Start(t, 3, account.Kinds, func(cfg *node.Config) { cfg.Shards = 1 })
	<-time.After(20 * time.Second) // for the first balancing
	old := c.Leader(entity.To("account", "active"))
	at := c.Addresses(old)
	other, err := client.New(c.Credentials.Client(c.Addresses(map[bool]string{true: "n2", false: "n1"}[old == "n1"]).GRPC))
	must(err)
	defer func() { _ = other.Close() }()
	conn, err := c.Credentials.DialAsNode(at.GRPC)
	must(err)
	defer func() { _ = conn.Close() }()
	status, err := nodev1.NewAdminServiceClient(conn).Status(t.Context(), &nodev1.StatusRequest{})
	must(err)
	asClient, err := writv1.NewEntityServiceClient(conn).ReadStream(t.Context())
	must(err)
	asNode, err := nodev1.NewForwardServiceClient(conn).ForwardStream(t.Context())
	must(err)

	// The second account has no activation on the old leader, so it is read from the store there.
	history, accounts := check.NewHistory(), []string{"active", "inactive"}
	deposit := func(id string) {
		op := check.Op{Action: check.Deposit, Account: id, Amount: 1, Key: client.NewKey(), Call: history.Now()}
		out, err := other.Submit(t.Context(), "account", id, op.Key, op.Command(), client.SubmitOptions{})
		must(err)
		op.Return, op.Answer = history.Now(), check.Answer{Verdict: check.Executed, Version: out.Version, Balance: check.BalanceOf(out.Reply.(*accountv1.Balance))}
		history.Add(op)
	}
	// readAll reads both accounts on both streams to the old leader, and counts the answers.
	readAll := func() (answers int) {
		<-time.After(time.Millisecond) // operations at the same instant would count as concurrent
		began := history.Now()
		record := func(tag uint64, answer *writv1.ReadResponse) {
			if balance := new(accountv1.Balance); answer != nil {
				must(answer.GetState().UnmarshalTo(balance))
				answers++
				history.Add(check.Op{
					Action: check.Read, Account: accounts[tag], Call: began, Return: history.Now(),
					Answer: check.Answer{Verdict: check.Executed, Version: answer.GetVersion(), Balance: check.BalanceOf(balance)},
				})
			}
		}
		for tag, id := range accounts {
			read := &writv1.ReadRequest{Entity: &writv1.EntityRef{Kind: "account", Id: id}}
			must(asClient.Send(&writv1.ReadStreamRequest{Tag: uint64(tag), Read: read}))
			must(asNode.Send(&nodev1.ForwardStreamRequest{Tag: uint64(tag), Call: &nodev1.ForwardRequest{
				ClusterId: status.GetClusterId(), Tenant: secured.Tenant, Call: &nodev1.ForwardRequest_Read{Read: read},
			}}))
		}
		for range accounts {
			direct, err := asClient.Recv()
			must(err)
			record(direct.GetTag(), direct.GetAnswer())
			forwarded, err := asNode.Recv()
			must(err)
			record(forwarded.GetTag(), forwarded.GetAnswer().GetRead())
		}
		return answers
	}

	deposit("active")
	before := readAll()
	network.refuse(func(origin, address string) bool { return origin == old || address == at.Raft || address == at.GRPC })
	deposit("active")
	deposit("inactive")
	readAll()
	network.refuse(nil)
	<-time.After(10 * time.Second)
	if after := readAll(); before != 4 || after < 2 {
		t.Errorf("%d reads were answered before the cut, and %d after it", before, after)
	}
	must(check.Linearizable(history.Ops(), accounts, time.Minute))
}
