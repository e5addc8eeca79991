package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
)

// logStore is the least that is durable: a log with group commit, and all state in memory.
// It has no snapshots and never forgets.
type logStore struct {
	file      *os.File
	followers *followers
	end       atomic.Int64
	state     *logState // of the goroutine that commits
	buffer    []byte
	steps     chan *logStep
	outbox    chan command

	mu     sync.Mutex
	synced []tally // the accounts as reads see them
}

// Kinds of records. A record is its kind, a command, and a checksum; after the first
// step the head of the command is enough.
const (
	logExecute = iota
	logApply
	logConfirm
)

func recordBody(kind byte) int {
	if kind == logExecute {
		return commandHead + payload
	}
	return commandHead
}

type logStep struct {
	kind     byte
	commands []command
	answer   tally
	synced   chan struct{}
}

type logState struct {
	answers              map[[16]byte]tally
	applied, outbox      map[[16]byte]bool
	accounts, statements []tally
}

func newLogState() *logState {
	return &logState{
		answers: map[[16]byte]tally{}, applied: map[[16]byte]bool{}, outbox: map[[16]byte]bool{},
		accounts: make([]tally, entities), statements: make([]tally, entities),
	}
}

func (s *logState) take(kind byte, c command) (fresh bool) {
	switch key, e := c.key(), c.entity(); {
	case kind == logExecute && s.answers[key].Count == 0:
		s.accounts[e] = s.accounts[e].plus(c.effect())
		s.answers[key], s.outbox[key] = s.accounts[e], true
	case kind == logApply && !s.applied[key]:
		s.statements[e], s.applied[key] = s.statements[e].plus(c.effect()), true
	case kind == logConfirm:
		delete(s.outbox, key)
	default:
		return false
	}
	return true
}

func startLog(r *run) ([]string, error) {
	path := filepath.Join(r.dir, "log")
	return []string{path}, preallocate(r, path)
}

// preallocate writes a log file ahead, since an overwrite syncs faster than an append.
func preallocate(r *run, path string) error {
	const bytesPerSecond = 40 << 20
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	page := make([]byte, 4096) // larger writes make larger units of the page cache, which sync slowly
	for n := 0.0; n < bytesPerSecond*(r.warmup+r.duration).Seconds() && err == nil; n += float64(len(page)) {
		_, err = f.Write(page)
	}
	return errors.Join(err, f.Sync(), f.Close())
}

// openLog takes the path of the file, followed by the addresses of any followers.
func openLog(ctx context.Context, endpoints []string) (store, error) {
	f, err := os.OpenFile(endpoints[0], os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	s := &logStore{file: f, state: newLogState(), synced: make([]tally, entities), steps: make(chan *logStep, 4096), outbox: make(chan command, 1<<20)}
	s.followers, err = dialFollowers(ctx, endpoints[1:])
	return s, err
}

func (s *logStore) begin(kind byte, commands ...command) *logStep {
	step := &logStep{kind: kind, commands: commands, synced: make(chan struct{})}
	s.steps <- step
	return step
}

func (s *logStore) execute(_ context.Context, c command) (tally, error) {
	step := s.begin(logExecute, c)
	<-step.synced
	return step.answer, nil
}

func (s *logStore) read(ctx context.Context, account int) (t tally, err error) {
	s.followers.confirm()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.synced[account], ctx.Err()
}

func (s *logStore) relay(context.Context) error {
	deliver := func() error {
		events := gather(s.outbox, relayBatch)
		<-s.begin(logApply, events...).synced
		s.begin(logConfirm, events...)
		return nil
	}
	return repeat(append(slices.Repeat([]func() error{deliver}, relays), s.commit, s.followers.ping)...)
}

// commit makes all steps that wait durable with one sync.
func (s *logStore) commit() error {
	steps, b := gather(s.steps, cap(s.steps)), s.buffer[:0]
	var events []command
	for _, step := range steps {
		for _, c := range step.commands {
			if !s.state.take(step.kind, c) {
				continue
			}
			from := len(b)
			b = append(append(b, step.kind), c[:recordBody(step.kind)]...)
			b = binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(b[from:]))
			if step.kind == logExecute {
				events = append(events, c)
			}
		}
		step.answer = s.state.answers[step.commands[0].key()]
	}
	s.buffer = b
	if err := s.followers.send(b); err != nil {
		return err
	}
	_, err := s.file.Write(b)
	if err := errors.Join(err, syscall.Fdatasync(int(s.file.Fd()))); err != nil {
		return err
	}
	s.followers.await(s.end.Add(int64(len(b))))
	s.mu.Lock()
	for _, c := range events {
		s.synced[c.entity()] = s.state.accounts[c.entity()]
	}
	s.mu.Unlock()
	for _, c := range events {
		s.outbox <- c
	}
	for _, step := range steps {
		close(step.synced)
	}
	return nil
}

// audit replays the file.
func (s *logStore) audit(context.Context) (a audit, _ error) {
	state, in := newLogState(), bufio.NewReader(io.NewSectionReader(s.file, 0, s.end.Load()))
	for kind, err := in.Peek(1); err == nil; kind, err = in.Peek(1) {
		n := 1 + recordBody(kind[0])
		record := make([]byte, n+crc32.Size)
		if _, err := io.ReadFull(in, record); err != nil || crc32.ChecksumIEEE(record[:n]) != binary.LittleEndian.Uint32(record[n:]) {
			return a, errors.New("a record of the log is damaged")
		}
		state.take(record[0], record[1:])
	}
	for e := range entities {
		a.Accounts, a.Statements = a.Accounts.plus(state.accounts[e]), a.Statements.plus(state.statements[e])
	}
	a.Keys, a.Outbox = int64(len(state.answers)+len(state.applied)), int64(len(state.outbox))
	return a, nil
}
