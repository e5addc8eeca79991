package main

import (
	"context"
	"crypto/rand"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
)

// startPostgres starts a private PostgreSQL server, and returns its URL and a connection.
func (s *stage) startPostgres(ctx context.Context) (url string, db *pgx.Conn) {
	initdb, err := exec.LookPath("initdb")
	if debian, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(debian) > 0 {
		initdb = debian[len(debian)-1]
	} else if err != nil {
		s.Skipf("initdb is not installed: install the package postgresql")
	}
	dir := s.tempDir()
	var owner *syscall.Credential
	if os.Getuid() == 0 { // PostgreSQL refuses to run as root
		nobody, err := user.Lookup("nobody")
		s.must(err)
		uid, _ := strconv.Atoi(nobody.Uid)
		gid, _ := strconv.Atoi(nobody.Gid)
		s.must(os.Chown(dir, uid, gid))
		owner = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	}
	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, filepath.Join(filepath.Dir(initdb), name), append(args, "-D", "data")...)
		cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Credential: owner}
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) }
		return cmd
	}
	// Use a random password, because the database's superuser can run programs, and other users of the
	// machine must not be able to log in.
	password := rand.Text()
	s.must(os.WriteFile(filepath.Join(dir, "password"), []byte(password), 0o644))
	if out, err := command("initdb", "--no-sync", "--no-locale", "-E", "UTF8", "-U", "writ", "-A", "md5", "--pwfile", "password").CombinedOutput(); err != nil {
		s.Fatalf("initdb: %v: %s", err, out)
	}
	addr := s.freeAddr()
	host, port, _ := net.SplitHostPort(addr)
	server := command("postgres", "-h", host, "-p", port, "-k", "", "-F", "-c", "shared_buffers=32MB")
	s.must(server.Start())
	s.Cleanup(func() { stop(server, syscall.SIGQUIT) })
	url = "postgres://writ:" + password + "@" + addr + "/postgres?sslmode=disable"
	s.must(poll(ctx, func() (err error) {
		db, err = pgx.Connect(ctx, url)
		return err
	}))
	s.Cleanup(func() { _ = db.Close(ctx) })
	return url, db
}

const topic = "orders"

// startKafka starts franz-go's broker, which speaks Kafka's protocol inside this process.
func (s *stage) startKafka() *kfake.Cluster {
	broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(3, topic))
	s.must(err)
	s.Cleanup(broker.Close)
	return broker
}

// publishedIDs returns the event ID of every record in the topic.
func (s *stage) publishedIDs(ctx context.Context, broker *kfake.Cluster) (ids []string) {
	var total int64
	for _, partition := range broker.PartitionInfos(topic) {
		total += partition.HighWatermark
	}
	consumer, err := kgo.NewClient(kgo.SeedBrokers(broker.ListenAddrs()...), kgo.ConsumeTopics(topic))
	s.must(err)
	defer consumer.Close()
	for int64(len(ids)) < total {
		fetches := consumer.PollFetches(ctx)
		s.must(fetches.Err())
		for _, record := range fetches.Records() {
			ids = append(ids, string(record.Headers[0].Value))
		}
	}
	return ids
}
