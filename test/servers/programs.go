package servers

import (
	"context"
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

// MinIO starts an S3 server with one bucket, for the key [User] and [Password]. It returns the address.
func MinIO(t T, bucket string) (addr string) {
	t.Helper()
	path, dir := program(t, "minio", `run "scripts/install-tool minio"`, "../../bin"), directory(t)
	data := filepath.Join(dir, "data")
	must(t, os.MkdirAll(filepath.Join(data, bucket), 0o755))
	addr = "127.0.0.1:" + freePort(t)
	p := launch(t, syscall.SIGKILL, process.Command{
		Args: []string{path, "server", "--quiet", "--address", addr, data},
		Env:  []string{"HOME=" + dir, "MINIO_ROOT_USER=" + User, "MINIO_ROOT_PASSWORD=" + Password, "MINIO_UPDATE=off", "MINIO_BROWSER=off"},
		Log:  filepath.Join(dir, "log"),
	})
	ctx, cancel := context.WithTimeout(context.Background(), startMax)
	defer cancel()
	must(t, p.Await(ctx, 50*time.Millisecond, func(ctx context.Context) error {
		_, err := process.Get(ctx, process.DirectClient(), "http://"+addr+"/minio/health/cluster")
		return err
	}))
	return addr
}

// S3 starts versitygw, which checks signatures made with [User] and [Password]. It gives
// the address, and the directory whose files are the objects of the bucket.
func S3(t T, bucket string) (addr, objects string) {
	t.Helper()
	path, dir := program(t, "versitygw", `run "scripts/install-tool versitygw"`, "../../bin"), directory(t)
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
