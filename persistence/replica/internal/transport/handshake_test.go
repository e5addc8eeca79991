package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"writ/base/format"
	"writ/sharding"
)

// idleHandler serves connections that carry no message.
type idleHandler struct{ Handler }

func (idleHandler) Lost(string) {}

func TestHandshake(t *testing.T) {
	t.Parallel()
	const timeout = 30 * time.Second
	server := func(node string) sharding.Server { return sharding.Server{Node: node, Incarnation: "disk-" + node} }
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	go New(t.Context(), Config{
		ClusterID: "cluster-1", Self: server("a"), Listener: listener, DialTimeout: timeout, IdleTimeout: timeout,
		Handler: idleHandler{}, Logger: slog.New(slog.DiscardHandler),
	}).Accept()
	good := hello{cluster: "cluster-1", from: server("b"), to: server("a"), purpose: forMessages, format: format.Base}
	for _, test := range []struct {
		name   string
		change func(*hello)
		want   string // in the refusal; empty = welcome
	}{
		{"welcome", func(*hello) {}, ""},
		{"another cluster", func(h *hello) { h.cluster = "cluster-2" }, "belongs to cluster cluster-1"},
		{"another node", func(h *hello) { h.to = server("c") }, "is node a, incarnation disk-a"},
		{"another incarnation", func(h *hello) { h.to.Incarnation = "other" }, "is node a, incarnation disk-a"},
		{"an older version", func(h *hello) { h.from.Node = "b#disk-b#1" }, "stop those of the older version"},
		{"a newer format", func(h *hello) { h.format = format.Max + 1 }, "start a newer version"},
		{"a sender without a name", func(h *hello) { h.from.Incarnation = "" }, "sender"},
	} {
		t.Run(test.name, func(t *testing.T) {
			conn, err := net.Dial("tcp", listener.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = conn.Close() }()
			h := good
			test.change(&h)
			err = sendHello(conn, h, time.Now().Add(timeout))
			var no *refusalError
			switch {
			case test.want == "" && err != nil:
				t.Errorf("refused: %v", err)
			case test.want != "" && (!errors.As(err, &no) || !strings.Contains(no.reason, test.want)):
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
		"too long":    frame(wireMagic, 1, maxFrameBytes+1),
		"cut off":     frame(wireMagic, 1, 10),
		"empty":       nil,
	} {
		if _, err := readFrame(bytes.NewReader(input)); err == nil {
			t.Errorf("%s was taken", name)
		}
	}
}

func FuzzParseHello(f *testing.F) {
	f.Add(hello{cluster: "c", from: sharding.Server{Node: "a", Incarnation: "i"}, purpose: forSnapshot}.marshal())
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
	f.Add(Envelope{Shard: 3, Epoch: 1}.encode(nil))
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
