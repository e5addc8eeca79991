package worker

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"golang.org/x/net/http2"
)

// serveHTTP2 starts a server that ends each request in the next of the given ways.
func serveHTTP2(t *testing.T, answers <-chan string) *httptest.Server {
	t.Helper()
	const status200 = 0x88 // in HPACK's static table
	server := httptest.NewUnstartedServer(nil)
	server.EnableHTTP2 = true
	server.Config.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){"h2": func(_ *http.Server, conn *tls.Conn, _ http.Handler) {
		_, _ = io.CopyN(io.Discard, conn, int64(len(http2.ClientPreface)))
		framer := http2.NewFramer(conn, conn)
		for err := framer.WriteSettings(); err == nil; {
			var frame http2.Frame
			if frame, err = framer.ReadFrame(); err != nil || frame.Header().StreamID == 0 || !frame.Header().Flags.Has(http2.FlagDataEndStream) {
				continue
			}
			if frame.Header().Length == 0 {
				t.Error("a request has got an empty body")
			}
			switch id := frame.Header().StreamID; <-answers {
			case "ok":
				err = framer.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: []byte{status200}, EndStream: true, EndHeaders: true})
			case "goaway":
				err = framer.WriteGoAway(id-1, http2.ErrCodeNo, nil)
			case "refused":
				err = framer.WriteRSTStream(id, http2.ErrCodeRefusedStream)
			case "protocol":
				err = framer.WriteRSTStream(id, http2.ErrCodeProtocol)
			case "taken":
				_ = framer.WriteGoAway(id, http2.ErrCodeNo, []byte("stream error: stream ID 1; REFUSED_STREAM"))
				return
			}
		}
	}}
	server.StartTLS()
	t.Cleanup(server.Close)
	t.Cleanup(server.CloseClientConnections)
	return server
}

type cloning struct{ http.RoundTripper }

func (c cloning) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.ContentLength > 0 && r.GetBody == nil {
		return nil, errors.New("the request could not be sent again with a new token")
	}
	return c.RoundTripper.RoundTrip(r.Clone(r.Context()))
}

type signing struct{ http.RoundTripper }

func (s signing) RoundTrip(r *http.Request) (*http.Response, error) {
	if _, err := r.GetBody(); err != nil {
		return nil, err
	}
	return s.RoundTripper.RoundTrip(r)
}

func TestSendHTTPRepeatsOnlyWhatHTTP2HasNotProcessed(t *testing.T) {
	answers := make(chan string, 10)
	server := serveHTTP2(t, answers)
	plain := server.Client().Transport
	check := func(transport http.RoundTripper, body io.Reader, script, want string) {
		t.Helper()
		for answer := range strings.FieldsSeq(script + " ok") { // the last one must be left
			answers <- answer
		}
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL, body)
		if body != nil {
			request.ContentLength = 2
		}
		got := "unknown"
		response, err := SendHTTP(&http.Client{Transport: transport}, request)
		if _, unsent := errors.AsType[*decisionError](err); unsent {
			got = "unsent"
		} else if err == nil {
			got = "taken"
			response.Body.Close()
		}
		if got != want || len(answers) != 1 {
			t.Fatalf("%T with %T after %q: it is %s (%v), and %d answers are left; want %s", transport, body, script, got, err, len(answers), want)
		}
		<-answers
	}
	for range 2 {
		check(cloning{plain}, strings.NewReader("{}"), "ok", "taken")
		check(signing{plain}, strings.NewReader("{}"), "ok", "taken")
	}
	for script, want := range map[string]string{
		"goaway ok": "taken", "refused goaway refused ok": "taken", "protocol": "unknown", "refused protocol": "unknown", "taken": "unknown",
	} {
		check(plain, nil, script, want)
		check(plain, strings.NewReader("{}"), script, want)
	}
	for _, script := range []string{"goaway", "refused", "protocol", "taken"} {
		check(cloning{plain}, strings.NewReader("{}"), script, "unknown")
	}
	check(cloning{plain}, nil, "protocol", "unknown")
	check(signing{plain}, strings.NewReader("{}"), "protocol", "unknown")
	check(plain, io.MultiReader(strings.NewReader("{}")), "goaway", "unsent")
}

// A dialer's own requests share the context of the request that it dials for, but are no tries of that one.
func TestSendHTTPWithADialerThatUsesHTTP2(t *testing.T) {
	answers := make(chan string, 2)
	answers <- "ok"
	answers <- "ok"
	tunnel, vendor := serveHTTP2(t, answers), serveHTTP2(t, answers)
	client := vendor.Client()
	client.Transport.(*http.Transport).DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		request, _ := http.NewRequestWithContext(ctx, http.MethodGet, tunnel.URL, nil)
		response, err := tunnel.Client().Do(request)
		if err != nil {
			return nil, err
		}
		response.Body.Close()
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, vendor.URL, nil)
	response, err := SendHTTP(client, request)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
}
