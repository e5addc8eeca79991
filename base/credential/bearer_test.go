package credential

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/syncutil"
)

func wantToken(t *testing.T, s *Token, want string) {
	t.Helper()
	if got, err := s.Token(t.Context()); got != want || err != nil {
		t.Fatalf("got the token %.20q and the error %v, want %.20q", got, err, want)
	}
}

func TestAFileIsReadAgainAndItsLastGoodTokenKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "token")
		write := func(content string) {
			if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("\ufefffirst\r\n")
		var log bytes.Buffer
		s, err := TokenFromFile(path, slog.New(slog.NewTextHandler(&log, nil)))
		if err != nil {
			t.Fatal(err)
		}
		write("second")
		wantToken(t, s, "first")
		if !s.Renewed(t.Context(), "first") || s.Renewed(t.Context(), "second") {
			t.Error("only the first token has a replacement")
		}
		largest := strings.Repeat("x", MaxTokenBytes)
		write(largest + "\n")
		for _, bad := range []string{"\n", "secret\nsecret", "s\x00e\x00", "secret" + largest} {
			syncutil.Sleep(t.Context(), TokenInterval)
			wantToken(t, s, largest)
			write(bad)
			if _, err := TokenFromFile(path, nil); err == nil || !strings.Contains(err.Error(), path) || strings.Contains(err.Error(), "secret") {
				t.Errorf("a new source for %.20q: %v", bad, err)
			}
		}
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		syncutil.Sleep(t.Context(), TokenInterval)
		wantToken(t, s, largest)
		if strings.Count(log.String(), "\n") != 1 {
			t.Errorf("want one warning for a series of failures, got:\n%s", &log)
		}
	})
}

func TestAPipeIsReadOnce(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close() }()
	_, _ = w.WriteString("piped\n")
	_ = w.Close()
	if runtime.GOOS == "windows" {
		return // a pipe has no path there
	}
	s, err := TokenFromFile(fmt.Sprint("/dev/fd/", r.Fd()), nil)
	if err != nil || s.Changes() {
		t.Fatalf("want a fixed token, got the error %v", err)
	}
	wantToken(t, s, "piped")
}

func TestASlowOrFailingFunctionDoesNotStopCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		results := make(chan string, 1)
		s, _ := NewToken("", "", func(ctx context.Context) (string, error) {
			select {
			case token := <-results:
				return token, nil
			case <-ctx.Done():
				return "", errors.New("the provider is down")
			}
		}, slog.New(slog.DiscardHandler))
		if _, err := s.Token(t.Context()); err == nil || !strings.Contains(err.Error(), "the provider is down") {
			t.Errorf("without any token: %v", err)
		}
		results <- "first"
		syncutil.Sleep(t.Context(), TokenInterval)
		wantToken(t, s, "first")

		syncutil.Sleep(t.Context(), TokenInterval)
		began := time.Now()
		for range 3 {
			wantToken(t, s, "first")
		}
		if took := time.Since(began); took != patience {
			t.Errorf("three calls waited %v in all, want %v", took, patience)
		}
		results <- "second"
		synctest.Wait()
		wantToken(t, s, "second")
	})
}

func TestOnlyOneSettingMayBeGiven(t *testing.T) {
	get := func(context.Context) (string, error) { return "", nil }
	_, both := NewToken("token", "file", nil, nil)
	_, withFunction := NewToken("token", "", get, nil)
	if both == nil || withFunction == nil {
		t.Errorf("got the errors %v and %v", both, withFunction)
	}
}
