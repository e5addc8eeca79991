package credential_test

import (
	"net/http"
	"net/url"
	"testing"

	"writ/base/credential"
)

func TestLoopbackUsesNoProxy(t *testing.T) {
	for name, value := range map[string]string{"HTTP_PROXY": "http://proxy.test", "NO_PROXY": "", "no_proxy": ""} {
		t.Setenv(name, value)
	}
	for host, want := range map[string]bool{"localhost": false, "LocalHost:80": false, "127.0.0.2": false, "[::1]:80": false, "vendor.test": true} {
		if proxy, err := credential.Proxy(&http.Request{URL: &url.URL{Scheme: "http", Host: host}}); err != nil || (proxy != nil) != want {
			t.Errorf("%s: got the proxy %v, %v", host, proxy, err)
		}
	}
}
