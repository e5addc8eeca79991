package servers

import (
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"writ/internal/tools/process"
)

// Redis starts Redis, which asks for [Password], and gives its address.
func Redis(t T) string {
	t.Helper()
	path, dir := program(t, "redis-server", "install the package redis-server"), directory(t)
	return serve(t, "Ready to accept connections", path, "--bind", "127.0.0.1", "--dir", dir, "--save", "", "--requirepass", Password, "--port")
}

// NATS starts NATS with JetStream, for [User] and [Password], and gives its address.
func NATS(t T) string {
	t.Helper()
	path, dir := program(t, "nats-server", "install the package nats-server", "/usr/sbin"), directory(t)
	return serve(t, "Server is ready", path, "-a", "127.0.0.1", "-js", "-sd", dir, "--user", User, "--pass", Password, "-p")
}

// S3 starts versitygw, which checks signatures made with [User] and [Password]. It gives
// the address, and the directory whose files are the objects of the bucket.
func S3(t T, bucket string) (addr, objects string) {
	t.Helper()
	path, dir := program(t, "versitygw", `run "make tools-servers"`, "../../bin"), directory(t)
	objects = filepath.Join(dir, bucket)
	must(t, os.Mkdir(objects, 0o755))
	addr = "127.0.0.1:" + freePort(t)
	start(t, "listening on", syscall.SIGKILL, process.Command{Args: []string{path, "--port", addr, "--access", User, "--secret", Password, "--keep-alive", "posix", dir}})
	// It says that it listens before it does.
	for end := time.Now().Add(startMax); ; <-time.After(10 * time.Millisecond) {
		if conn, err := net.Dial("tcp", addr); err == nil || time.Now().After(end) {
			must(t, err)
			must(t, conn.Close())
			return addr, objects
		}
	}
}
