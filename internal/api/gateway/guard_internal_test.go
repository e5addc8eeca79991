package gateway

import (
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"

	"writ/actors/entity"
	"writ/internal/api/auth"
)

func TestUnlistedMethodIsDenied(t *testing.T) {
	t.Parallel()
	if _, _, err := (guard{credentials: auth.OpenCredentials()}).admit(t.Context(), "/writ.v1.EntityService/New", nil); entity.ReasonOf(err) != entity.Denied {
		t.Error(err)
	}
}

func TestRemovedSecretEndsOnStreams(t *testing.T) {
	t.Parallel()
	secret, _ := auth.NewNodeSecret([]byte("the old gossip key"))
	shown, _ := secret.GetRequestMetadata(t.Context())
	_ = secret.Use([][]byte{[]byte("the new gossip key")})
	_, err := forwardService{secret: secret}.answer(metadata.NewIncomingContext(t.Context(), metadata.New(shown)), nil)
	if entity.ReasonOf(err) != entity.NotExecuted || !strings.Contains(err.Error(), "removed") {
		t.Error(err)
	}
}
