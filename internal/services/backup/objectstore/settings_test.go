package objectstore

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

func tempFile(t *testing.T, content string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// openWith opens a bucket with a key, a default profile, and no other settings than the given variables.
func openWith(t *testing.T, profile string, variables ...string) *bucket {
	t.Helper()
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	for _, v := range append(variables, "AWS_EC2_METADATA_DISABLED=true", "AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY=b",
		"AWS_SHARED_CREDENTIALS_FILE="+os.DevNull, "AWS_CONFIG_FILE="+tempFile(t, "[default]\n"+profile+"\n")) {
		name, value, _ := strings.Cut(v, "=")
		t.Setenv(name, value)
	}
	store, err := Open("s3://backups", os.Getenv, nil)
	if err != nil {
		t.Fatal(err)
	}
	return store.(*bucket)
}

func TestRegionAndEndpoint(t *testing.T) {
	const services = "endpoint_url = http://all.invalid\nservices = own\n[services own]\ns3 =\n  endpoint_url = http://s3.invalid"
	for _, row := range [][4]string{
		{"", "", "us-east-1", "https://s3.us-east-1.amazonaws.com"},
		{"", "AWS_PROFILE=absent", "us-east-1", "https://s3.us-east-1.amazonaws.com"},
		{"region = eu-west-1", "", "eu-west-1", "https://s3.eu-west-1.amazonaws.com"},
		{"region = eu-west-1", "AWS_REGION=cn-north-1", "cn-north-1", "https://s3.cn-north-1.amazonaws.com.cn"},
		{"region = auto\nendpoint_url = https://r2.invalid", "", "auto", "https://r2.invalid"},
		{services, "", "us-east-1", "http://s3.invalid"},
		{services, "AWS_ENDPOINT_URL=http://env.invalid", "us-east-1", "http://env.invalid"},
		{services, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true", "us-east-1", "https://s3.us-east-1.amazonaws.com"},
	} {
		if got := *openWith(t, row[0], strings.Fields(row[1])...).at.Load(); got != (location{row[2], row[3] + "/backups"}) {
			t.Errorf("%q: %v", row, got)
		}
	}
}

func TestPrivateAuthorityAndAnotherRegion(t *testing.T) {
	for _, status := range []int{http.StatusMovedPermanently, http.StatusBadRequest} {
		var wrong atomic.Int32
		server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body := "<ListBucketResult/>"
			if !strings.Contains(r.Header.Get("Authorization"), "/eu-north-1/s3/") {
				wrong.Add(1)
				if status == http.StatusMovedPermanently {
					w.Header().Set("X-Amz-Bucket-Region", "eu-north-1")
				} else {
					body = "<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-north-1</Region></Error>"
				}
				w.WriteHeader(status)
			}
			_, _ = fmt.Fprint(w, body)
		}))
		defer server.Close()
		authority := tempFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
		b := openWith(t, "", "AWS_REGION=us-west-2", "AWS_ENDPOINT_URL="+server.URL, "AWS_CA_BUNDLE="+authority)
		for range 2 {
			if _, err := b.List(t.Context()); err != nil || wrong.Load() != 1 {
				t.Errorf("after %d answers with %d: %v", wrong.Load(), status, err)
			}
		}
	}
}
