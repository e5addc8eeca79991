package gateway

import (
	"testing"

	"google.golang.org/grpc/metadata"

	"writ/base/rpc"
)

func TestLastTraceparentCounts(t *testing.T) {
	for want, cases := range map[string][][]string{
		"inner": {{"inner"}, {"outer", "inner"}, {"outer, inner"}},
		"":      {nil, {"in ner"}, {"outer,"}},
	} {
		for _, values := range cases {
			if got := traceOf(metadata.NewIncomingContext(t.Context(), metadata.MD{rpc.TraceHeader: values})); got != want {
				t.Errorf("%q: got %q, want %q", values, got, want)
			}
		}
	}
}
