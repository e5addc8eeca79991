package replica

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"writ/internal/format"
)

func TestHandshake(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, patientDials)
	c.startAll(1)
	c.leadership(0, 0)
	good := hello{cluster: "cluster-1", from: c.server("b", 1), to: c.server("a", 1), purpose: forMessages, format: format.Base}
	for _, test := range []struct {
		name   string
		change func(*hello)
		want   string // in the refusal; empty = welcome
	}{
		{"welcome", func(*hello) {}, ""},
		{"another cluster", func(h *hello) { h.cluster = "cluster-2" }, "belongs to cluster cluster-1"},
		{"another node", func(h *hello) { h.to = c.server("c", 1) }, "is node a, incarnation disk-a"},
		{"another incarnation", func(h *hello) { h.to.Incarnation = "other" }, "is node a, incarnation disk-a"},
		{"an older version", func(h *hello) { h.from.Node = "b#disk-b#1" }, "stop those of the older version"},
		{"a newer format", func(h *hello) { h.format = format.Max + 1 }, "start a newer version"},
		{"a sender without a name", func(h *hello) { h.from.Incarnation = "" }, "sender"},
	} {
		t.Run(test.name, func(t *testing.T) {
			conn, err := net.Dial("tcp", c.addrs["a"])
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = conn.Close() }()
			h := good
			test.change(&h)
			err = greet(conn, h, time.Now().Add(timeout))
			var no *refusal
			switch {
			case test.want == "" && err != nil:
				t.Errorf("refused: %v", err)
			case test.want != "" && (!errorsAs(err, &no) || !strings.Contains(no.reason, test.want)):
				t.Errorf("got %v, want a refusal with %q", err, test.want)
			}
		})
	}
}

func TestHandshakeRefusesOtherProtocols(t *testing.T) {
	t.Parallel()
	frame := func(magic uint32, version, length uint16) []byte {
		b := binary.BigEndian.AppendUint32(nil, magic)
		return binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(b, version), length)
	}
	for name, input := range map[string][]byte{
		"http":        []byte("GET / HTTP/1.1\r\n"),
		"new version": frame(wireMagic, uint16(format.Max)+1, 0),
		"version 0":   frame(wireMagic, 0, 0),
		"too long":    frame(wireMagic, 1, frameMax+1),
		"cut off":     frame(wireMagic, 1, 10),
		"empty":       nil,
	} {
		if _, err := readFrame(bytes.NewReader(input)); err == nil {
			t.Errorf("%s was taken", name)
		}
	}
}

func FuzzParseHello(f *testing.F) {
	f.Add(hello{cluster: "c", from: Server{Node: "a", Incarnation: "i"}, purpose: forSnapshot}.marshal())
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01})
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := parseHello(b)
		if err != nil {
			return
		}
		if again, err := parseHello(h.marshal()); err != nil || again != h {
			t.Errorf("%+v came back as %+v, %v", h, again, err)
		}
	})
}

func FuzzParseEnvelope(f *testing.F) {
	f.Add(envelope{shard: 3, epoch: 1}.encode(nil))
	f.Add([]byte{3, 1, 1, 1, 9, 0x08, 8, 0x20, 2}) // a heartbeat
	f.Fuzz(func(t *testing.T, b []byte) {
		e, err := parseEnvelope(b, hello{})
		if err != nil {
			return
		}
		if again, err := parseEnvelope(e.encode(nil), hello{}); err != nil || !bytes.Equal(again.encode(nil), e.encode(nil)) {
			t.Errorf("%+v came back as %+v, %v", e, again, err)
		}
	})
}

func TestSnapshotsReachOnlyTheirReplica(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, patientDials)
	c.startAll(1)
	c.write(0, "e", 0, "x")
	r := c.host("a").Replica(0)
	for want, change := range map[string]func(*offer){
		"is a#disk-a#1":                func(o *offer) { o.To.Generation++ },
		"serves no replica of shard 9": func(o *offer) { o.Shard = 9 },
		"is at epoch 1":                func(o *offer) { o.Epoch++ },
		"the sender announced":         func(o *offer) { o.Head.Index++ },
	} {
		head, content, err := r.snapshot()
		if err != nil {
			t.Fatal(err)
		}
		o := offerFor(r.group, head)
		change(&o)
		if err := errors.Join(sendTo(t, r.group, o, content), content.Close()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want a refusal with %q", err, want)
		}
	}
}
