package shardfile

import (
	"bytes"
	"os"
	"testing"

	"writ/base/format"
)

// FuzzFile: whatever stands in a file, reading it ends, with content or an
// error, and never panics.
func FuzzFile(f *testing.F) {
	good, err := os.ReadFile("../../testdata/format1.shard")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(uint16(0), []byte{})
	f.Add(uint16(4096), []byte{1, 2, 3})
	f.Add(uint16(3*4096+8), []byte{0xff, 0xff})
	f.Fuzz(func(t *testing.T, at uint16, patch []byte) {
		b := bytes.Clone(good)
		copy(b[int(at)%len(b):], patch)
		c, err := check(source{length: int64(len(b)), pages: bytes.NewReader(b)}, nil)
		if bytes.Equal(b, good) && (err != nil || c.meta.Header.Format != format.Base) {
			t.Errorf("the healthy file was misread: %v", err)
		}
	})
}
