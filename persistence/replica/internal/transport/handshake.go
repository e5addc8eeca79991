package transport

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"writ/base/format"
	"writ/sharding"
)

// Every connection opens with one frame from the dialer, answered by one from the
// acceptor. This is a wire format:
//
//	hello:  magic u32, format u16, length u16, then the cluster, node and
//	        incarnation of the dialer, those of the acceptor (each uvarint
//	        length + bytes), purpose u8
//	answer: magic u32, format u16, length u16, then a text that is empty
//	        if the connection is accepted, and otherwise the reason
//
// A hello carries the active format as the dialer knows it, which determines the framing
// of messages on that connection. An answer always uses format.Base, so that every
// version can read why it is refused.
const (
	wireMagic        = 0x57524946
	frameHeaderBytes = 8
	maxFrameBytes    = 2048
)

// These values say what a connection carries.
const (
	forMessages byte = 1 // see messages.go
	forSnapshot byte = 2 // see snapshot.go
)

// hello is the dialer's first frame. It names the cluster and both nodes.
type hello struct {
	cluster  string
	from, to sharding.Server // without generations
	purpose  byte
	format   uint32 // sent in the frame's header
}

// refusalError is the acceptor's reason for refusing a connection.
type refusalError struct{ reason string }

func (r *refusalError) Error() string { return "connection refused by the peer: " + r.reason }

func (h hello) marshal() []byte {
	var b []byte
	for _, s := range []string{h.cluster, h.from.Node, h.from.Incarnation, h.to.Node, h.to.Incarnation} {
		b = binary.AppendUvarint(b, uint64(len(s)))
		b = append(b, s...)
	}
	return append(b, h.purpose)
}

var (
	errHello     = errors.New("handshake cannot be read")
	errOlderPeer = errors.New("nodes of two versions that cannot replicate with each other are running: stop those of the older version and start the newer one on their data directories")
)

func parseHello(b []byte) (h hello, err error) {
	for _, s := range []*string{&h.cluster, &h.from.Node, &h.from.Incarnation, &h.to.Node, &h.to.Incarnation} {
		n, size := binary.Uvarint(b)
		if size <= 0 || n > uint64(len(b)-size) {
			return hello{}, errHello
		}
		*s, b = string(b[size:size+int(n)]), b[size+int(n):]
		// A peer that speaks the oldest replication protocol sends a replica's name, which contains "#", in
		// place of the node's name.
		if node, _, older := strings.Cut(h.from.Node, "#"); older {
			return hello{from: sharding.Server{Node: node}}, errOlderPeer
		}
	}
	if len(b) != 1 || b[0] != forMessages && b[0] != forSnapshot {
		return hello{}, errHello
	}
	h.purpose = b[0]
	return h, nil
}

func writeFrame(w io.Writer, written uint32, body []byte) error {
	if len(body) > maxFrameBytes {
		body = body[:maxFrameBytes]
	}
	b := binary.BigEndian.AppendUint32(make([]byte, 0, frameHeaderBytes+len(body)), wireMagic)
	b = binary.BigEndian.AppendUint16(b, uint16(written))
	b = binary.BigEndian.AppendUint16(b, uint16(len(body)))
	_, err := w.Write(append(b, body...))
	return err
}

// readFrame reads exactly one frame and consumes nothing after it.
func readFrame(r io.Reader) ([]byte, error) {
	var header [frameHeaderBytes]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return nil, fmt.Errorf("read handshake: %w", err)
	}
	if magic := binary.BigEndian.Uint32(header[:]); magic != wireMagic {
		return nil, fmt.Errorf("read handshake: %#x is not this protocol", magic)
	}
	written := uint32(binary.BigEndian.Uint16(header[4:]))
	if written < format.Base {
		return nil, fmt.Errorf("read handshake: format %d is not known", written)
	}
	if err := format.Check("the connection", written); err != nil {
		return nil, fmt.Errorf("read handshake: %w", err)
	}
	length := int(binary.BigEndian.Uint16(header[6:]))
	if length > maxFrameBytes {
		return nil, fmt.Errorf("read handshake: %d bytes are too long", length)
	}
	body := make([]byte, length)
	if _, err := io.ReadFull(r, body); err != nil {
		return nil, fmt.Errorf("read handshake: %w", err)
	}
	return body, nil
}

// sendHello performs the dialer's side of the handshake. It returns a *refusalError if the peer refuses.
func sendHello(conn net.Conn, h hello, deadline time.Time) error {
	if err := conn.SetDeadline(deadline); err != nil {
		return err
	}
	if err := writeFrame(conn, h.format, h.marshal()); err != nil {
		return fmt.Errorf("write handshake: %w", err)
	}
	return cmp.Or(readAnswer(conn), conn.SetDeadline(time.Time{}))
}

func readAnswer(r io.Reader) error {
	reason, err := readFrame(r)
	if len(reason) > 0 {
		return &refusalError{string(reason)}
	}
	return err
}

func writeAnswer(w io.Writer, refused error) error {
	if refused != nil {
		return writeFrame(w, format.Base, []byte(refused.Error()))
	}
	return writeFrame(w, format.Base, nil)
}

// receive performs the acceptor's side of the handshake. If check returns an error, receive sends it as the
// refusal.
func receive(conn net.Conn, check func(hello) error, deadline time.Time) (hello, error) {
	if err := conn.SetDeadline(deadline); err != nil {
		return hello{}, err
	}
	var h hello
	body, err := readFrame(conn)
	var newer *format.NewerError
	if err != nil && !errors.As(err, &newer) {
		return hello{}, err // the sender does not speak this protocol, so do not answer
	}
	if err == nil {
		h, err = parseHello(body)
	}
	if err == nil {
		err = check(h)
	}
	return h, cmp.Or(err, writeAnswer(conn, err), conn.SetDeadline(time.Time{}))
}
