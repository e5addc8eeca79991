package activation

import (
	"strings"
	"testing"

	"writ/base/model"
	accountv1 "writ/proto/writ/account/v1"
)

func TestBadPayloadsAreNamed(t *testing.T) {
	t.Parallel()
	h := &model.Handler{Type: new(accountv1.Deposit).ProtoReflect().Type()}
	for payload, want := range map[string]string{
		"\xff":         "command writ.account.v1.Deposit does not decode: cannot parse",
		"\x12\x01\xff": "does not decode: string field contains invalid UTF-8",
		"\x98\x06\x01": "does not know: 99; upgrade the nodes",
	} {
		_, err := new(Node).decodePayload("command", h, []byte(payload))
		if model.ReasonOf(err) != model.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", payload, err, want)
		}
	}
}
