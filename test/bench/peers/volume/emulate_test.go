package volume

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestThrottleKeepsBothLimits(t *testing.T) {
	for size, want := range map[int]time.Duration{4 << 10: 10 * time.Second, 256 << 10: 20 * time.Second, 512 << 10: 40 * time.Second} {
		limit := throttle{limits: Limits{IOPS: 1000, MiBPerSecond: 125, Latency: time.Millisecond}}
		now := time.Now()
		var last time.Time
		for range 10_000 {
			last = limit.admit(now, size)
		}
		if got := last.Sub(now); got != want-burst+time.Millisecond {
			t.Errorf("10,000 operations of %d bytes take %v, want %v without the burst", size, got, want)
		}
	}
}

func TestOverlayReadsItsWritesAndKeepsTheImage(t *testing.T) {
	const blocks = 200
	seed := rand.Uint64()
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	original := bytes.Repeat([]byte{1}, blocks*blockSize)
	image := filepath.Join(t.TempDir(), "image")
	if err := os.WriteFile(image, original, 0o600); err != nil {
		t.Fatal(err)
	}
	o, err := openOverlay(image, image+".changes")
	if err != nil {
		t.Fatal(err)
	}
	want := bytes.Clone(original)
	for i := range 50 {
		at := random.IntN(blocks-4) * blockSize
		data := bytes.Repeat([]byte{byte(2 + i)}, (1+random.IntN(4))*blockSize)
		copy(want[at:], data)
		if err := o.write(data, int64(at)); err != nil {
			t.Fatal(err)
		}
		from := random.IntN(len(want))
		got := make([]byte, random.IntN(len(want)-from))
		if err := o.read(got, int64(from)); err != nil || !bytes.Equal(got, want[from:from+len(got)]) {
			t.Fatalf("%d bytes at %d differ: %v", len(got), from, err)
		}
	}
	if kept, err := os.ReadFile(image); err != nil || !bytes.Equal(kept, original) {
		t.Errorf("the image has changed: %v", err)
	}
}
