package workerproto

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"slices"
)

const (
	// MaxFrame is the maximum size of a frame's header and data together, in bytes.
	MaxFrame = 32 << 20
	// MaxHeader is the maximum size of a frame's header, in bytes.
	MaxHeader = 4 << 20
	// maxCommas limits the commas in a frame's JSON header, as a cheap bound on its number of values. The
	// bound is needed because a decoded value can take far more memory than its text.
	maxCommas = 1 << 18

	prefixBytes = 8
)

// Frame is one unit of the protocol.
type Frame struct {
	Header
	Data []byte
}

// Add appends a payload to the frame's data.
func (f *Frame) Add(payload []byte) Span {
	f.Data = append(f.Data, payload...)
	return Span{uint32(len(f.Data) - len(payload)), uint32(len(payload))}
}

// AddMessage appends an encoded message to the frame's data.
func (f *Frame) AddMessage(name string, data []byte) Message {
	return Message{Type: name, Data: f.Add(data)}
}

// Bytes returns a payload without copying it.
func (f *Frame) Bytes(s Span) ([]byte, error) {
	end := uint64(s[0]) + uint64(s[1])
	if end > uint64(len(f.Data)) {
		return nil, fmt.Errorf("the span %v lies outside the frame's %d bytes of data", s, len(f.Data))
	}
	return f.Data[s[0]:end:end], nil
}

// Write sends the frame with a single call of w.Write.
func (f *Frame) Write(w io.Writer) error {
	encoded, err := Encode(&f.Header, f.Data)
	if err == nil {
		_, err = w.Write(encoded)
	}
	return err
}

// Encode returns the bytes of a worker's frame, or an error if a node would refuse them.
func (f *Frame) Encode() ([]byte, error) {
	encoded, err := Encode(&f.Header, f.Data)
	if err != nil {
		return nil, err
	}
	return encoded, checkValues(encoded[prefixBytes : len(encoded)-len(f.Data)])
}

// Encode returns the bytes of a frame whose header is the JSON form of the given struct.
func Encode[H any](fields *H, data []byte) ([]byte, error) {
	header, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}
	if err := checkSize(uint64(len(header)), uint64(len(data)), MaxFrame); err != nil {
		return nil, err
	}
	var prefix [prefixBytes]byte
	binary.BigEndian.PutUint32(prefix[:], uint32(len(header)))
	binary.BigEndian.PutUint32(prefix[4:], uint32(len(data)))
	return slices.Concat(prefix[:], header, data), nil
}

func checkSize(header, data uint64, limit int) error {
	if header > MaxHeader || header+data > uint64(limit) {
		return fmt.Errorf("a frame has a header of %d bytes and %d bytes of data; the limits are %d for the header and %d for both",
			header, data, min(limit, MaxHeader), limit)
	}
	return nil
}

// PeekSize waits for the next frame to begin, and returns its declared size, at most MaxFrame. It returns 0 if
// the connection fails.
func PeekSize(r *bufio.Reader) int64 {
	prefix, err := r.Peek(prefixBytes)
	if err != nil {
		return 0
	}
	return min(MaxFrame, int64(binary.BigEndian.Uint32(prefix))+int64(binary.BigEndian.Uint32(prefix[4:])))
}

// Read receives a frame. It gets the maximum frame size from the given callback, which it calls only once the
// frame has begun to arrive.
func Read(r io.Reader, limit func() int) (*Frame, error) {
	header, data, err := readParts(r, limit)
	if err != nil {
		return nil, err
	}
	f := &Frame{Data: data}
	if err := json.Unmarshal(header, &f.Header); err != nil && !f.decodeEachResult(header) {
		return nil, fmt.Errorf("a frame's header is malformed: %w", err)
	}
	return f, nil
}

// ReadAs receives a frame whose header is the JSON form of the given struct, and returns its data.
func ReadAs[H any](r io.Reader, fields *H) ([]byte, error) {
	header, data, err := readParts(r, func() int { return MaxFrame })
	if err != nil {
		return nil, err
	}
	return data, json.Unmarshal(header, fields)
}

func readParts(r io.Reader, limit func() int) (header, data []byte, err error) {
	var prefix [prefixBytes]byte
	if _, err := io.ReadFull(r, prefix[:]); err != nil {
		return nil, nil, err
	}
	headerSize, dataSize := binary.BigEndian.Uint32(prefix[:]), binary.BigEndian.Uint32(prefix[4:])
	if err := checkSize(uint64(headerSize), uint64(dataSize), limit()); err != nil {
		return nil, nil, err
	}
	all := make([]byte, headerSize+dataSize)
	if _, err := io.ReadFull(r, all); err != nil {
		return nil, nil, err
	}
	return all[:headerSize], all[headerSize:], checkValues(all[:headerSize])
}

// checkValues limits the commas of a header that are not part of a string.
func checkValues(header []byte) error {
	if bytes.Count(header, []byte{','}) <= maxCommas {
		return nil
	}
	commas, quoted := 0, false
	for i := 0; i < len(header); i++ {
		switch c := header[i]; {
		case c == '"':
			quoted = !quoted
		case c == '\\' && quoted:
			i++
		case c == ',' && !quoted:
			commas++
		}
	}
	if commas > maxCommas {
		return fmt.Errorf("a frame's header has %d commas; the limit is %d", commas, maxCommas)
	}
	return nil
}

// decodeEachResult decodes a frame of results in which a value has the wrong type, and reports whether it
// could. Only the step with that value fails, and ends its task.
func (f *Frame) decodeEachResult(header []byte) bool {
	var raw struct {
		Type    FrameType
		Results [][]json.RawMessage
	}
	if json.Unmarshal(header, &raw) != nil || raw.Type != Results {
		return false
	}
	f.Header = Header{Type: Results, Results: make([][]Result, len(raw.Results))}
	for i, task := range raw.Results {
		for _, text := range task {
			var result Result
			if err := json.Unmarshal(text, &result); err != nil {
				f.Results[i] = append(f.Results[i], Result{Error: new("its result is malformed: " + err.Error())})
				break
			}
			f.Results[i] = append(f.Results[i], result)
		}
	}
	return true
}
