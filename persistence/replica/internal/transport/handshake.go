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

	"writ/internal/format"
	"writ/sharding"
)

// Every connection opens with one frame from the dialer, answered by one from the
// acceptor. This is a wire format:
//
//	hello:  magic u32, format u16, length u16, then the cluster, node and
//	        incarnation of the dialer, those of the acceptor (each uvarint
//	        length + bytes), purpose u8
//	answer: magic u32, format u16, length u16, then a text: empty = welcome,
//	        else why not
//
// The format of a hello is the active one as the dialer knows it: it holds for how
// messages are framed until the connection ends. An answer is of the first format,
// so that every program can read why it is refused.
const (
	wireMagic        = 0x57524946
	frameHeaderBytes = 8
	maxFrameBytes    = 2048
)

// What a connection is for.
const (
	forMessages byte = 1 // see links
	forSnapshot byte = 2 // see offer
)

// hello says who wants to speak to whom.
type hello struct {
	cluster  string
	from, to sharding.Server // without generations
	purpose  byte
	format   uint32 // stands in the frame's head
}

// refusalError is the acceptor's answer when it does not take the connection.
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
		if node, _, older := strings.Cut(h.from.Node, "#"); older { // protocol 1 names a replica here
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

// sendHello is the dialer's side. The error is a *refusal if the peer answered no.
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

// receive is the acceptor's side: check names the reason to refuse, if any.
func receive(conn net.Conn, check func(hello) error, deadline time.Time) (hello, error) {
	if err := conn.SetDeadline(deadline); err != nil {
		return hello{}, err
	}
	var h hello
	body, err := readFrame(conn)
	var newer *format.NewerError
	if err != nil && !errors.As(err, &newer) {
		return hello{}, err // whoever sent this would not understand an answer
	}
	if err == nil {
		h, err = parseHello(body)
	}
	if err == nil {
		err = check(h)
	}
	return h, cmp.Or(err, writeAnswer(conn, err), conn.SetDeadline(time.Time{}))
}
