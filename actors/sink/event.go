package sink

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/entity"
	"writ/connectors"
	"writ/internal/mutant"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// eventID is a UUID of version 8. Receivers remember it, so the way in which it is made must
// never change. The cluster is part of it: else the first events of a cluster that begins
// afresh would be taken for repetitions, and dropped.
func eventID(cluster string, row *recordv1.Row) string {
	source := row.GetSource()
	b := appendTexts(make([]byte, 0, 128), cluster, source.GetTenant(), source.GetKind(), source.GetId())
	id := sha256.Sum256(binary.AppendUvarint(binary.AppendUvarint(b, row.GetEpoch()), row.GetSequence()))
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:16])
}

// appendTexts writes each text after its length, so that no two lists give equal bytes.
func appendTexts(b []byte, texts ...string) []byte {
	for _, text := range texts {
		b = append(binary.AppendUvarint(b, uint64(len(text))), text...)
	}
	return b
}

// event is a row as a connector takes it.
func (k *sink) event(row *recordv1.Row) (connectors.Event, error) {
	source, cluster := row.GetSource(), birthplace(k.lineage, row)
	e := connectors.Event{
		ID: eventID(cluster, row), Cluster: cluster, Tenant: source.GetTenant(), Sink: k.name, Key: row.GetDestination().GetId(),
		SourceKind: source.GetKind(), SourceID: source.GetId(), Epoch: row.GetEpoch(), Sequence: row.GetSequence(),
		Type: row.GetEvent().GetType(), Time: time.Unix(0, row.GetAcceptedAt()).UTC(), TraceParent: row.GetTrace(),
	}
	if mutant.Off(mutant.StableID) {
		e.ID = eventID(rand.Text(), row)
	}
	t, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName(e.Type))
	if err != nil {
		return e, err
	}
	message := t.New().Interface()
	if err := proto.Unmarshal(row.GetEvent().GetData(), message); err != nil {
		return e, err
	}
	if path, found := entity.UnknownField(message); found { // JSON would drop it without a word
		return e, fmt.Errorf("field %.200s: %w", path, protoregistry.NotFound)
	}
	if r, ok := message.(*sinkv1.Request); ok {
		e.Method, e.Path, e.Headers, e.Body = r.GetMethod(), r.GetPath(), r.GetHeaders(), r.GetBody()
		return e, nil
	}
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(message)
	if err != nil {
		return e, err
	}
	var body bytes.Buffer
	err = json.Compact(&body, text) // protojson varies its spaces from build to build
	e.Body = body.Bytes()
	return e, err
}

// digest stands for what is sent, and where to.
func (k *sink) digest(e *connectors.Event) []byte {
	b := appendTexts(nil, k.connector, k.settings, e.Method, e.Path, string(e.Body))
	for _, name := range slices.Sorted(maps.Keys(e.Headers)) {
		b = appendTexts(b, name, e.Headers[name])
	}
	sum := sha256.Sum256(b)
	return sum[:]
}

const (
	// echoMax is the size up to which an answer repeats its event.
	echoMax = 64 << 10
	// answersMax is how many answers of the largest size surely fit into one record.
	answersMax = 16
)

// answers reports whether the emitter of a row is told what came of it. A kind has not
// asked for the copies that an operator subscribes to, and would mistake their answers.
func (c *Config) answers(row *recordv1.Row) bool {
	def := c.Registry.Kind(row.GetSource().GetKind())
	return !row.GetCopy() && def != nil && def.Event("writ.sink.v1.Answer") != nil
}

// answer is the event for the emitter of a call that has ended, nil if it wants none.
func (c *Config) answer(row *recordv1.Row, call *sinkv1.Call, reply *connectors.Answer) *sinkv1.Answer {
	if !c.answers(row) {
		return nil
	}
	a := &sinkv1.Answer{
		EventId: call.GetEventId(), Event: &anypb.Any{TypeUrl: "type.googleapis.com/" + row.GetEvent().GetType()},
		Taken: call.GetState() == sinkv1.Call_TAKEN, Replayed: call.GetReplayed(), Attempts: call.GetAttempts(), Settled: call.GetSettled(),
	}
	if data := row.GetEvent().GetData(); len(data) <= echoMax {
		a.Event.Value = data
	}
	if reply != nil {
		a.Status, a.Body, a.Cut, a.Headers = uint32(reply.Status), reply.Body, reply.Cut, map[string]string{}
		for name, value := range reply.Headers { // protobuf encodes nothing but UTF-8
			a.Headers[strings.ToValidUTF8(name, "?")] = strings.ToValidUTF8(value, "?")
		}
	}
	return a
}
