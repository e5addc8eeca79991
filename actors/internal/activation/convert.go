package activation

import (
	"strings"

	"google.golang.org/protobuf/types/known/anypb"

	recordv1 "writ/proto/writ/record/v1"
)

const typeURL = "type.googleapis.com/"

func toAny(p *recordv1.Payload) *anypb.Any {
	if p == nil {
		return nil
	}
	return &anypb.Any{TypeUrl: typeURL + p.GetType(), Value: p.GetData()}
}

// typeName returns the full name of the message in an Any.
func typeName(a *anypb.Any) string {
	url := a.GetTypeUrl()
	return url[strings.LastIndexByte(url, '/')+1:]
}
