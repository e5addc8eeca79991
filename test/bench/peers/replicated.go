package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"writ/base/testutil"
)

// startReplicatedLog starts two followers of a bare log, and returns the leader's file and their addresses. With
// a fixed leader, and followers that only append and sync, it is the limit for three nodes.
func startReplicatedLog(r *run) ([]string, error) {
	endpoints, err := startLog(r)
	for member := 1; member <= 2 && err == nil; member++ {
		path, address := filepath.Join(r.dir, fmt.Sprint("follower", member)), r.addressOn(member)
		endpoints = append(endpoints, address)
		err = errors.Join(preallocate(r, path), r.startChild(r.on(member), "follower", path, address))
	}
	return endpoints, err
}

// follow appends what the leader sends, and acknowledges the length of the log after each sync.
func follow(path, address string) error {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	leader, err := listener.Accept()
	if err != nil {
		return err
	}
	go func() { // a second connection carries the pings for reads
		if pings, err := listener.Accept(); err == nil {
			_, _ = io.Copy(struct{ io.Writer }{pings}, struct{ io.Reader }{pings}) // hides splice, which is meant for bulk data
		}
	}()
	buffer, length := make([]byte, 4<<20), int64(0)
	return repeat(func() error {
		n, err := leader.Read(buffer)
		if err != nil {
			return err
		}
		_, err = file.Write(buffer[:n])
		if err := errors.Join(err, syscall.Fdatasync(int(file.Fd()))); err != nil {
			return err
		}
		length += int64(n)
		return binary.Write(leader, binary.LittleEndian, length)
	})
}

// followers are the leader's connections. Without any, the log is not replicated.
type followers struct {
	conns  []net.Conn
	acks   chan int64
	synced int64 // the longest log that a follower has acknowledged
	pings  net.Conn
	reads  chan chan struct{}
}

func dialFollowers(ctx context.Context, addresses []string) (*followers, error) {
	f := &followers{acks: make(chan int64, 1<<16), reads: make(chan chan struct{}, clients)}
	for _, address := range addresses {
		var conn net.Conn
		if err := testutil.Poll(ctx, "connect to a follower", func(context.Context) (err error) {
			conn, err = net.Dial("tcp", address)
			return err
		}); err != nil {
			return nil, err
		}
		f.conns = append(f.conns, conn)
		go func() {
			var length int64
			for binary.Read(conn, binary.LittleEndian, &length) == nil { // a failure shows in the next send
				f.acks <- length
			}
		}()
	}
	var err error
	if len(addresses) > 0 {
		f.pings, err = net.Dial("tcp", addresses[0])
	}
	return f, err
}

// confirm waits for a round trip to one follower, the least that makes a read linearizable without clocks.
func (f *followers) confirm() {
	if f.pings != nil {
		confirmed := make(chan struct{})
		f.reads <- confirmed
		<-confirmed
	}
}

// ping makes one round trip for all reads that wait.
func (f *followers) ping() error {
	reads, b := gather(f.reads, clients), []byte{0}
	_, err := f.pings.Write(b)
	if err == nil {
		_, err = f.pings.Read(b)
	}
	for _, confirmed := range reads {
		close(confirmed)
	}
	return err
}

func (f *followers) send(records []byte) error {
	for _, conn := range f.conns {
		if _, err := conn.Write(records); err != nil {
			return err
		}
	}
	return nil
}

// await returns once a follower has synced a log of this length, which with the leader makes a majority.
func (f *followers) await(length int64) {
	for len(f.conns) > 0 && f.synced < length {
		f.synced = max(f.synced, <-f.acks)
	}
}
