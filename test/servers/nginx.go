package servers

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"writ/internal/tools/process"
)

// Nginx starts nginx with mutual TLS, and returns its address. It answers 200 to a client that has its own
// certificate, which pem holds together with the key.
func Nginx(t T, pem string) (addr string) {
	t.Helper()
	path, dir := program(t, "nginx", "install the package nginx", "/usr/sbin"), directory(t)
	addr = "127.0.0.1:" + freePort(t)
	must(t, os.WriteFile(filepath.Join(dir, "pem"), []byte(pem), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), fmt.Appendf(nil, `daemon off; pid pid; error_log stderr notice; events {}
http {
	access_log off;
	client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
	server {
		listen %s ssl;
		ssl_certificate pem; ssl_certificate_key pem; ssl_client_certificate pem; ssl_verify_client on;
		return 200;
	}
}`, addr), 0o600))
	start(t, "start worker process", syscall.SIGTERM, process.Command{Args: []string{path, "-p", dir, "-e", "stderr", "-c", "nginx.conf"}})
	return addr
}
