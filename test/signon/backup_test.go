package signon

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/credential"
	"writ/base/syncutil"
	"writ/cmd/node/node"
	"writ/internal/api/oidc"
	"writ/internal/services/backup"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/issuer"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
)

const backupRule = `{"when": {"groups": "backup"}, "tenant": "ops", "may": ["backup"]}`

// startLarge starts three nodes with one shard that is larger than gRPC's windows, so that a slow reader holds up its copy.
func startLarge(t *testing.T) *cluster {
	t.Helper()
	provider := issuer.Start(t, issuer.Options{})
	files := secured.New(t, secured.Options{Issuers: provider.File(backupRule, shopRule)})
	files.Expect("call refused")
	c := &cluster{files.Start(t, 3, func() []entity.Definer {
		kind := entity.NewKind[*wrapperspb.BytesValue]("blob")
		entity.Handle(kind, func(_ *entity.Context, s, content *wrapperspb.BytesValue) (*wrapperspb.BoolValue, error) {
			s.Value = content.GetValue()
			return wrapperspb.Bool(true), nil
		})
		return []entity.Definer{kind}
	}, func(cfg *node.Config) { cfg.Shards = 1 }), provider, t}
	shop, content := c.client("n1", c.token("alice", "shop")), make([]byte, 200<<10)
	for range 100 {
		_, _ = rand.Read(content)
		_, err := shop.Submit(t.Context(), "blob", client.NewKey(), "k", wrapperspb.Bytes(content), client.SubmitOptions{})
		noError(t, err)
	}
	return c
}

// slowLink delays each chunk of a copy.
type slowLink struct {
	grpc.ClientConnInterface
}

func (l slowLink) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := l.ClientConnInterface.NewStream(ctx, desc, method, opts...)
	return slowStream{stream}, err
}

type slowStream struct{ grpc.ClientStream }

func (s slowStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if chunk, ok := m.(*nodev1.CopyShardResponse); ok {
		syncutil.Sleep(s.Context(), time.Duration(len(chunk.GetFrame()))*time.Second/(200<<10))
	}
	return err
}

// backUp makes a backup through one node over a slow link.
func (c *cluster) backUp(name string, token func() string) error {
	tokens, err := credential.NewToken("", "", func(context.Context) (string, error) { return token(), nil }, slog.Default())
	noError(c.tb, err)
	config := c.Credentials.Admin(secured.View, c.Addresses(name).GRPC)
	config.Renewals = tokens
	admin := adminclient.NewCluster(config)
	defer admin.Close()
	archive, err := backup.Open(c.tb.Context(), backup.Place{URL: c.tb.TempDir()})
	noError(c.tb, err)
	_, err = archive.Create(c.tb.Context(), backup.Options{Cluster: backup.Failover(slowLink{admin.Conn(adminclient.HasShards)}), Tokens: tokens})
	return err
}

// Each backup goes through another node, so that two of them are forwarded to the leader.
func TestBackupOutlastsItsTokens(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := startLarge(t)
		fresh := func() string {
			return c.issuer.Token("job", 5*time.Second-oidc.Leeway, issuer.Claims{"groups": "backup"})
		}
		for _, name := range nodes {
			noError(t, c.backUp(name, fresh))
		}
		c.writ("n1", c.Credentials.Token(secured.View), "security log").has(t, 0, "corp:job", "CopyShard ")

		defer time.AfterFunc(10*time.Second, func() { _ = c.Credentials.SetIssuers(c.issuer.File(shopRule)) }).Stop()
		if err := c.backUp("n1", fresh); status.Code(err) != codes.PermissionDenied {
			t.Errorf("without its rule, the backup ends with %v", err)
		}
	})
}

func TestCopyEndsWithItsLastGoodToken(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := startLarge(t)
		ctx, cancel := context.WithCancel(bearing(t.Context(), c.issuer.Token("job", 5*time.Second-oidc.Leeway, issuer.Claims{"groups": "backup"})))
		defer cancel()
		service := nodev1.NewBackupServiceClient(slowLink{c.dial("n1")})
		res, err := service.ReadMeta(ctx, &nodev1.ReadMetaRequest{})
		noError(t, err)
		of := &nodev1.ShardHistory{ClusterId: res.GetMeta().GetClusterId(), Epoch: res.GetMeta().GetShards()[0].GetEpoch()}
		chunks, err := backup.OpenRenewingCopy(ctx, service, &nodev1.CopyShardRequest{Of: of}, func() (string, bool) {
			return c.token("alice", "shop"), syncutil.Sleep(ctx, time.Second)
		})
		for err == nil {
			_, err = chunks.Recv()
		}
		if errors.Is(err, io.EOF) || !strings.Contains(err.Error(), "expired") {
			t.Errorf("with renewals that lack the permission, the copy ends with %v", err)
		}
	})
}
