// Package grpcguide holds the Go channel of the gRPC guide, for the tests that use it.
package grpcguide

import (
	"context"
	"crypto/tls"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
)

// [START channel]

// Connect returns a channel to all nodes. Pass nil and "" if the cluster has no TLS and no tokens.
func Connect(addresses []string, serviceConfig string, secure *tls.Config, token string) (*grpc.ClientConn, error) {
	var nodes resolver.State
	for _, address := range addresses {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		nodes.Addresses = append(nodes.Addresses, resolver.Address{Addr: address, ServerName: host})
	}
	list := manual.NewBuilderWithScheme("writ")
	list.InitialState(nodes)
	reconnect := backoff.DefaultConfig
	reconnect.MaxDelay = 2 * time.Second
	transport := insecure.NewCredentials()
	if secure != nil {
		transport = credentials.NewTLS(secure)
	}
	return grpc.NewClient("writ:///nodes",
		grpc.WithResolvers(list),
		grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 2 * time.Second, PermitWithoutStream: true}),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: 5 * time.Second}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(16<<20), grpc.MaxRetryRPCBufferSize(16<<20)),
		grpc.WithTransportCredentials(transport),
		grpc.WithPerRPCCredentials(bearer(token)))
}

type bearer string

func (b bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(b)}, nil
}

func (b bearer) RequireTransportSecurity() bool { return b != "" }

// [END channel]
