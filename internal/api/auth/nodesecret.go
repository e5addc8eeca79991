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

	"writ/actors/entity"
)

// NodeSecret is what the nodes of a cluster show each other with every call. The
// service between nodes stands on the port that clients use and takes the tenant
// from the request: without a secret, whoever reaches the port may speak as a node.
// It is safe for concurrent use and implements credentials.PerRPCCredentials.
type NodeSecret struct{ texts atomic.Pointer[[]string] }

const (
	nodeSecretHeader = "writ-node-secret"
	nodeSecretBytes  = 32
)

// NewNodeSecret makes a secret that does [NodeSecret.Use] one key.
func NewNodeSecret(key []byte) (*NodeSecret, error) {
	s := new(NodeSecret)
	return s, s.Use([][]byte{key})
}

// Use derives secrets from the keys that the nodes share, by HKDF (RFC 5869), so that a
// secret that leaks does not open the gossip. The first is shown, and all are taken. A nil
// key stands for nodes that have none: it admits all.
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

// Check admits a call between nodes. A nil secret admits all.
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
	return entity.Errorf(entity.Denied, "only nodes of this cluster may call this service: give all of them the same --gossip-key")
}
