package auth

import (
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"sync/atomic"

	"google.golang.org/grpc/metadata"

	"writ/base/model"
)

// NodeSecret authenticates the calls between the nodes of a cluster. The gRPC service for those calls shares
// the clients' port, and trusts the tenant in each request. Without a secret, anyone who reaches that port
// could act as a node. A NodeSecret is safe for concurrent use, and implements credentials.PerRPCCredentials.
type NodeSecret struct{ texts atomic.Pointer[[]string] }

const (
	nodeSecretHeader = "writ-node-secret"
	nodeSecretBytes  = 32
)

// NewNodeSecret returns a secret that is derived from one gossip key.
func NewNodeSecret(key []byte) (*NodeSecret, error) {
	s := new(NodeSecret)
	return s, s.Use([][]byte{key})
}

// Use replaces the secrets with new ones, one for each given gossip key. They are derived with HKDF (RFC
// 5869), so that a leaked secret does not reveal the key. The node sends the first secret and accepts all of
// them. A nil key in the list means that some nodes have no key, so Check then accepts every caller.
func (s *NodeSecret) Use(keys [][]byte) error {
	texts := make([]string, len(keys))
	for i, key := range keys {
		if key == nil {
			continue
		}
		secret, err := hkdf.Key(sha256.New, key, nil, "writ.node.v1 calls", nodeSecretBytes)
		if err != nil {
			return fmt.Errorf("node secret: %w", err)
		}
		texts[i] = hex.EncodeToString(secret)
	}
	s.texts.Store(&texts)
	return nil
}

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (s *NodeSecret) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{nodeSecretHeader: (*s.texts.Load())[0]}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (s *NodeSecret) RequireTransportSecurity() bool { return false }

// Check returns DENIED unless a call carries one of the secrets. A nil NodeSecret accepts every call.
func (s *NodeSecret) Check(ctx context.Context) error {
	if s == nil {
		return nil
	}
	shown := metadata.ValueFromIncomingContext(ctx, nodeSecretHeader)
	for _, text := range *s.texts.Load() {
		if text == "" || len(shown) > 0 && subtle.ConstantTimeCompare([]byte(shown[0]), []byte(text)) == 1 {
			return nil
		}
	}
	return model.Errorf(model.Denied, "only nodes of this cluster may call this service: give all of them the same --gossip-key")
}
