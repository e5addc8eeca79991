package gateway

import (
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"

	"writ/base/model"
	"writ/internal/api/auth"
)

func TestUnlistedMethodIsDenied(t *testing.T) {
	t.Parallel()
	if _, _, err := (guard{credentials: auth.OpenCredentials()}).admit(t.Context(), "/writ.v1.EntityService/New", nil); model.ReasonOf(err) != model.Denied {
		t.Error(err)
	}
}

func TestRemovedSecretEndsOnStreams(t *testing.T) {
	t.Parallel()
	secret, _ := auth.NewNodeSecret([]byte("the old gossip key"))
	shown, _ := secret.GetRequestMetadata(t.Context())
	_ = secret.Use([][]byte{[]byte("the new gossip key")})
	_, err := forwardService{secret: secret}.answer(metadata.NewIncomingContext(t.Context(), metadata.New(shown)), nil)
	if model.ReasonOf(err) != model.NotExecuted || !strings.Contains(err.Error(), "removed") {
		t.Error(err)
	}
}
