package route

import (
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// timedConn notes when it was last written to.
type timedConn struct {
	net.Conn
	wrote time.Time
}

func (c *timedConn) Write(b []byte) (int, error) {
	c.wrote = time.Now()
	return len(b), nil
}

func TestOnlyFrequentSmallWritesOfACongestedNodePause(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		congested  bool
		size       int
		gap, pause time.Duration
	}{
		"congested":     {true, 100, 0, writePause},
		"not congested": {false, 100, 0, 0},
		"rare writes":   {true, 100, 2 * frequentWrites, 0},
		"large writes":  {true, largeWrite, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				raw := &timedConn{}
				conn, _ := Pacer(func() bool { return c.congested }).wrap(raw, nil)
				for i, want := range []time.Duration{0, c.pause, c.pause} {
					<-time.After(c.gap)
					began := time.Now()
					n, err := conn.Write(make([]byte, c.size))
					if n != c.size || err != nil || !raw.wrote.Equal(began) || time.Since(began) != want {
						t.Errorf("write %d: %d bytes left after %v, and it returned %v after %v", i, n, raw.wrote.Sub(began), err, time.Since(began))
					}
				}
			})
		})
	}
}
