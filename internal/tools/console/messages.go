package console

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/stored"
	sinkv1 "writ/proto/writ/sink/v1"
)

// message wraps a protobuf message so that it is encoded as JSON in the same form as the CLI's --json output.
type message struct{ proto.Message }

func (m message) MarshalJSON() ([]byte, error) {
	if !m.ProtoReflect().IsValid() {
		return []byte("null"), nil
	}
	return protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(m.Message)
}

// These constants limit how many bytes of a state or an event are shown: wholeBytes on its own page, and
// shortBytes in a list.
const (
	wholeBytes = 256 << 10
	shortBytes = 4 << 10
)

// payload formats a kind's state or event for display, truncated to limit bytes.
func (c *console) payload(kind, typeName string, data []byte, limit int) string {
	text := c.readable(kind, typeName, data)
	if len(text) > limit {
		return fmt.Sprintf("%s\n… and %d bytes more", strings.ToValidUTF8(text[:limit], ""), len(text)-limit)
	}
	return text
}

func (c *console) readable(kind, typeName string, data []byte) string {
	packed := &anypb.Any{TypeUrl: typeName, Value: data}
	// Show the body of a sink's request as text, because JSON would encode it in base64.
	if r := new(sinkv1.Request); packed.UnmarshalTo(r) == nil && utf8.Valid(r.GetBody()) {
		lines := []string{cmp.Or(r.GetMethod(), http.MethodPost) + " " + r.GetPath()}
		for _, name := range slices.Sorted(maps.Keys(r.GetHeaders())) {
			lines = append(lines, name+": "+r.GetHeaders()[name])
		}
		return strings.Join(append(lines, "", string(r.GetBody())), "\n")
	}
	var out bytes.Buffer
	j, err := stored.TypesOf(c.Registry, kind).JSON(packed, protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true})
	if err == nil && json.Indent(&out, j.Whole(), "", "  ") == nil {
		return out.String()
	}
	return base64.StdEncoding.EncodeToString(data)
}
