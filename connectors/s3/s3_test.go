package s3_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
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
