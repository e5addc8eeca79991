package credential

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// This file supplies the bearer token of a client or a worker, which can be replaced while the program runs.

const (
	// MaxTokenBytes is the size of the largest token that a node accepts.
	MaxTokenBytes = 16 << 10
	// TokenInterval is how long a token is used before it is loaded again.
	TokenInterval = time.Second
	// patience is how long a load may delay calls. They then use the last good token, so that an identity provider's
	// outage does not stop them.
	patience = 100 * time.Millisecond
	// loadTimeout is the deadline of the context that a token function gets.
	loadTimeout = 30 * time.Second
)

// Token holds the last good token, and loads it again when it is used. It is safe for concurrent use.
type Token struct {
	get   func(context.Context) (string, error) // nil if the token is fixed
	log   *slog.Logger
	state atomic.Pointer[state]

	mu      sync.Mutex
	loading *load // nil unless one is in progress
}

// state is the result of the latest load.
type state struct {
	token string // the last good one
	err   error
	at    time.Time
}

// load is one call of Source.get. Its channels are closed when it has ended, and when it has ended or is slow.
type load struct {
	done, doneOrSlow <-chan struct{}
}

// NewToken returns the source for the settings of a library, of which at most one may be set.
func NewToken(token, file string, get func(context.Context) (string, error), log *slog.Logger) (*Token, error) {
	switch {
	case token != "" && file != "", get != nil && token+file != "":
		return nil, errors.New("set only one of Token, TokenFile and GetToken")
	case file != "":
		return TokenFromFile(file, log)
	case get != nil:
		return newSource(get, state{}, log), nil
	}
	return FixedToken(token), nil
}

// FixedToken returns a source whose token never changes. It may be empty.
func FixedToken(token string) *Token { return newSource(nil, state{token: token}, nil) }

// TokenFromFile returns a source that follows a file, which must hold a token now. A pipe is read only once.
func TokenFromFile(path string, log *slog.Logger) (*Token, error) {
	token, err := readFile(path)
	if err != nil {
		return nil, err
	}
	return FollowToken(path, token, log)
}

// FollowToken is like [TokenFromFile], for a file whose token has already been read.
func FollowToken(path, token string, log *slog.Logger) (*Token, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	if isPipe(path) {
		return FixedToken(token), nil
	}
	get := func(context.Context) (string, error) {
		if isPipe(path) { // opening it would block
			return "", fmt.Errorf("%s is no longer a regular file", path)
		}
		return readFile(path)
	}
	return newSource(get, state{token: token, at: time.Now()}, log), nil
}

func newSource(get func(context.Context) (string, error), first state, log *slog.Logger) *Token {
	s := &Token{get: get, log: log}
	s.state.Store(&first)
	return s
}

func readFile(path string) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer func() { _ = file.Close() }() // it was only read
	content, err := io.ReadAll(io.LimitReader(file, 2*MaxTokenBytes))
	if err != nil {
		return "", err
	}
	return CleanToken(path, string(content))
}

// CleanToken removes what editors and shells put around a token, and returns an error unless it can be sent. origin names
// the text in that error, which never quotes it.
func CleanToken(origin, text string) (string, error) {
	token := strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	switch {
	case token == "":
		return "", fmt.Errorf("%s is empty", origin)
	case len(token) > MaxTokenBytes:
		return "", fmt.Errorf("%s has more than %d KiB, which is the limit for a token", origin, MaxTokenBytes>>10)
	case strings.ContainsFunc(token, func(c rune) bool { return c < ' ' || c > '~' }):
		return "", fmt.Errorf("%s must hold only the token, as one line of printable ASCII (not UTF-16)", origin)
	}
	return token, nil
}

// Changes reports whether the token can change.
func (s *Token) Changes() bool { return s.get != nil }

// Token returns the token for a call. It fails only if a function has never returned one.
func (s *Token) Token(ctx context.Context) (string, error) {
	last := s.state.Load()
	switch {
	case !s.isDue(last):
		return last.result()
	case last.token == "":
		return s.Reload(ctx)
	}
	return s.await(ctx, s.begin().doneOrSlow)
}

// Latest is like Token, but never waits. It returns "" if there is no token yet.
func (s *Token) Latest() string {
	last := s.state.Load()
	if s.isDue(last) {
		s.begin()
	}
	return last.token
}

// Reload is like Token, but loads the token now, and waits for it.
func (s *Token) Reload(ctx context.Context) (string, error) {
	if !s.Changes() {
		return s.Latest(), nil
	}
	return s.await(ctx, s.begin().done)
}

// Renewed reports whether another token has replaced one that a node has refused.
func (s *Token) Renewed(ctx context.Context, refused string) bool {
	if s.state.Load().token == refused {
		_, _ = s.Reload(ctx) // it keeps the token after a failure
	}
	return s.state.Load().token != refused
}

func (s *Token) isDue(last *state) bool { return s.Changes() && time.Since(last.at) >= TokenInterval }

func (s *Token) await(ctx context.Context, ready <-chan struct{}) (string, error) {
	select {
	case <-ready:
	case <-ctx.Done():
	}
	last := s.state.Load()
	if last.at.IsZero() {
		return "", errors.New("there is no token: the token function has not returned yet")
	}
	return last.result()
}

func (s *state) result() (string, error) {
	if s.token == "" && s.err != nil {
		return "", fmt.Errorf("there is no token: %w", s.err)
	}
	return s.token, nil
}

// begin starts a load, unless one is in progress.
func (s *Token) begin() *load {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.loading != nil {
		return s.loading
	}
	running, finish := context.WithCancel(context.Background())
	recent, stopTimer := context.WithTimeout(running, patience)
	s.loading = &load{done: running.Done(), doneOrSlow: recent.Done()}
	go func() {
		defer stopTimer()
		defer finish()
		s.state.Store(s.load())
		s.mu.Lock()
		defer s.mu.Unlock()
		s.loading = nil
	}()
	return s.loading
}

// load calls the function, and logs the first of a series of failures.
func (s *Token) load() *state {
	ctx, cancel := context.WithTimeout(context.Background(), loadTimeout)
	defer cancel()
	token, err := s.get(ctx)
	if err == nil {
		token, err = CleanToken("the result of the token function", token)
	}
	if err == nil {
		return &state{token: token, at: time.Now()}
	}
	last := s.state.Load()
	if last.err == nil {
		s.log.Warn("the token cannot be loaded; the last good one, if any, stays in use", slog.Any("error", err))
	}
	return &state{token: last.token, err: err, at: time.Now()}
}
