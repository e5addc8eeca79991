package objectstore

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestPartsAreEqualAndWithinTheLimitsOfS3(t *testing.T) {
	t.Parallel()
	const GiB = 1 << 30
	total := 0
	for sent := range 10_000 {
		size := partSize(sent)
		if total < 140*GiB && size != partSize(0) || size > 5*GiB {
			t.Fatalf("part %d, after %d bytes, has %d", sent+1, total, size)
		}
		total += size
	}
	if total < 880*GiB {
		t.Errorf("a file has at most %d GiB", total/GiB)
	}
}

// Each case has a server's behavior on the first connection. Later connections answer at once.
func TestOnlyAStalledRequestIsRetried(t *testing.T) {
	t.Parallel()
	const header = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 4\r\n\r\n"
	answer := func(text string, pause time.Duration) func(net.Conn) {
		return func(conn net.Conn) {
			req, err := http.ReadRequest(bufio.NewReader(conn))
			for err == nil {
				<-time.After(pause)
				_, err = io.CopyN(io.Discard, req.Body, 64<<10)
			}
			for piece := range strings.SplitAfterSeq(text, ".") {
				_, _ = io.WriteString(conn, piece)
				<-time.After(pause)
			}
		}
	}
	for name, tc := range map[string]struct {
		first   func(net.Conn)
		retries int
	}{
		"reads nothing":   {func(net.Conn) {}, 1},
		"does not answer": {answer("", 0), 1},
		"breaks off":      {answer(header+"..", 0), 1},
		"is slow":         {answer(header+"....", firstPatience*2/5), 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var remarks []string
			b := &bucket{endpoint: "http://s3.test", remark: func(text string) { remarks = append(remarks, text) }}
			b.static.AccessKey, b.static.SecretKey = "a", "b"
			b.at.Store(&location{"us-east-1", b.endpoint})
			servers := make(chan func(net.Conn), 2)
			servers <- tc.first
			servers <- answer(header+"....", 0)
			b.client.Transport = &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
				near, far := net.Pipe()
				go (<-servers)(far)
				return near, nil
			}}
			got, err := b.call(t.Context(), request{method: http.MethodPut, name: "f", body: make([]byte, 256<<10)})
			if err != nil || string(got.body) != "...." || len(remarks) != tc.retries {
				t.Errorf("a server that %s: %q, %v, with the remarks %q", name, got.body, err, remarks)
			}
			<-time.After(time.Minute) // lets the servers finish
		})
	}
}
