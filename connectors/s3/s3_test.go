package s3_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"

	"writ/connectors"
	"writ/connectors/s3"
)

func TestServerThatIgnoresConditions(t *testing.T) {
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ACCESS_KEY_ID", "a")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "b")
	var ids sync.Map
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch id, found := ids.Load(r.URL.Path); {
		case r.Method == http.MethodPut:
			ids.Store(r.URL.Path, r.Header.Get("X-Amz-Meta-Writ-Id"))
		case found:
			w.Header().Set("X-Goog-Meta-Writ-Id", fmt.Sprint(id))
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	defer server.Close()
	c, err := s3.Open(fmt.Appendf(nil, `{"url": "%s/bucket", "object": "{position}.json"}`, server.URL), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for i, want := range []connectors.Outcome{connectors.Taken, connectors.Refused, connectors.Replayed} {
		if got := c.Send(t.Context(), []connectors.Event{{ID: fmt.Sprint("id", i%2)}})[0]; got.Outcome != want {
			t.Errorf("event %d: %+v, want %v", i, got, want)
		}
	}
}

func TestConnectionThatEndsWithoutNotice(t *testing.T) {
	for status, want := range map[int]connectors.Outcome{http.StatusOK: connectors.Taken, http.StatusForbidden: connectors.Unknown} {
		var requests atomic.Int32
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			switch requests.Add(1) {
			case 2:
				panic(http.ErrAbortHandler)
			case 3:
				w.WriteHeader(status)
			}
		}))
		t.Cleanup(server.Close)
		settings := fmt.Appendf(nil, `{"url": "%s/bucket", "access_key": "a", "secret_key": "secret:key"}`, server.URL)
		c, err := s3.Open(settings, func(string) (string, error) { return "password", nil })
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		got := c.Send(t.Context(), []connectors.Event{{ID: "opens"}, {ID: "reuses"}})
		if len(got) != 2 || got[1].Outcome != want || requests.Load() != 3 {
			t.Errorf("if the repetition gets %d: %+v after %d requests, want %v", status, got, requests.Load(), want)
		}
	}
}
