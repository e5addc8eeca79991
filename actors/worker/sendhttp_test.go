package worker

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"writ/actors/apps/remote"
	"writ/base/workerproto"
	"writ/connectors"
	"writ/internal/tools/process/processtest"
)

func TestSendHTTPTellsNoConnectionFromALostReply(t *testing.T) {
	unused, err := processtest.Ports(t).TakeAddrs(1)
	if err != nil {
		t.Fatal(err)
	}
	down := "http://" + unused[0]
	var vendor *httptest.Server
	vendor = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/redirect":
			http.Redirect(w, r, down, http.StatusSeeOther)
		case "/crash":
			_ = vendor.Listener.Close()
			panic(http.ErrAbortHandler)
		}
	}))
	defer vendor.Close()
	silent := &http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		<-t.Context().Done()
		return nil, errors.New("the test has ended")
	}}}
	for _, c := range []struct {
		name, url string
		client    *http.Client
		timeout   time.Duration
		want      connectors.Outcome
	}{
		{"refused", down + "/secret", vendor.Client(), time.Minute, connectors.Trouble},
		{"silent host", vendor.URL, silent, time.Second, connectors.Trouble},
		{"refused after a redirect", vendor.URL + "/redirect", vendor.Client(), time.Minute, connectors.Unknown},
		{"answered", vendor.URL, vendor.Client(), time.Minute, connectors.Taken},
		{"refused after a lost reply", vendor.URL + "/crash", vendor.Client(), time.Minute, connectors.Unknown},
	} {
		returned, reply := functionBody(func(ctx context.Context, _ SinkCall, _ []byte) ([]byte, error) {
			request, _ := http.NewRequestWithContext(ctx, http.MethodPost, c.url, strings.NewReader("{}"))
			request.Header.Set("Idempotency-Key", "k")
			response, err := SendHTTP(c.client, request)
			if err != nil {
				return nil, err
			}
			defer response.Body.Close()
			return io.ReadAll(response.Body)
		}).run(t.Context(), workerproto.FunctionCall{Timeout: c.timeout.Microseconds()}, nil)
		if got := remote.FunctionOutcome(&returned, reply); got.Outcome != c.want || got.NotYet || strings.Contains(got.Reason, "secret") {
			t.Errorf("%s: got %+v, want the outcome %v", c.name, got, c.want)
		}
	}
}

func TestSinkCallEncodesAsJSON(t *testing.T) {
	if text, err := json.Marshal(SinkCall{Key: "k", Unwanted: make(chan struct{})}); err != nil || strings.Contains(string(text), "Unwanted") {
		t.Errorf("got %s, %v", text, err)
	}
}
