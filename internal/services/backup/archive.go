package backup

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/encoding/protodelim"

	"writ/internal/services/backup/objectstore"
	nodev1 "writ/proto/writ/node/v1"
)

// Place says where the backups of one cluster are.
type Place struct {
	// URL is a directory, or s3://BUCKET/PATH. S3 is configured by the standard AWS environment variables.
	URL string
	// KeyFile names a file with keys in the format of [NewKey]. If it is empty, backups are not encrypted.
	KeyFile string
	// Remark, if set, is told of requests that stall. It may be called concurrently.
	Remark func(string)
}

// Archive gives access to the backups in one location. Several goroutines and processes may use it at the
// same time.
type Archive struct {
	url   string
	store objectstore.Store
	keys  keys
}

// Open returns the archive at a location, and reads the encryption keys from the key file. It does not access
// the location itself, which need not exist yet.
func Open(_ context.Context, p Place) (*Archive, error) {
	store, err := objectstore.Open(p.URL, os.Getenv, p.Remark)
	if err != nil {
		return nil, err
	}
	k, err := readKeys(p.KeyFile)
	return &Archive{p.URL, store, k}, err
}

// checksummer computes the size and the checksum of a file's stored bytes.
type checksummer struct {
	hash  hash.Hash
	bytes int64
}

func (s *checksummer) Write(p []byte) (int, error) {
	s.bytes += int64(len(p))
	return s.hash.Write(p)
}

func (s *checksummer) file(name string) File {
	return File{name, s.bytes, fmt.Sprintf("%x", s.hash.Sum(nil))}
}

func writing(content []byte) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	}
}

// put creates a file in the directory of the given backup. The file's name consists of the given prefix, such
// as "log" or "meta", and a random suffix. The function fill must write the file's data as Zstandard frames.
func (a *Archive) put(ctx context.Context, backup, what string, fill func(io.Writer) error) (File, error) {
	name := fmt.Sprintf("%s/%s-%s.zst", backup, what, rand.Text()[:12])
	if a.keys.public != "" {
		name += encrypted
	}
	sum := &checksummer{hash: sha256.New()}
	err := a.store.Put(ctx, name, func(w io.Writer) error { return a.keys.encrypt(io.MultiWriter(w, sum), fill) })
	return sum.file(name), err
}

// get passes a file's decrypted and decompressed content to the function read. The checksum is verified only
// afterwards, so the caller must discard that content if get fails.
func (a *Archive) get(ctx context.Context, f File, read func(io.Reader) error) error {
	stored, err := a.store.Get(ctx, f.Name)
	if err != nil {
		return fmt.Errorf("%s: %w", f.Name, err)
	}
	defer stored.Close()
	return a.decode(ctx, f, stored, read)
}

// decode is like [Archive.get] for a file that is already open.
func (a *Archive) decode(ctx context.Context, f File, stored io.Reader, read func(io.Reader) error) error {
	sum := &checksummer{hash: sha256.New()}
	frames, err := a.keys.decrypt(f.Name, io.TeeReader(stored, sum))
	if err == nil {
		err = decompress(frames, read)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	// Verify the checksum even if reading has failed. If the file is corrupt, that is the real cause and
	// should be reported.
	if _, unread := io.Copy(sum, stored); unread != nil {
		err = unread
	} else if sum.file(f.Name) != f {
		err = fmt.Errorf("%w: its checksum is wrong (%d bytes of %d)", errCorrupt, sum.bytes, f.Bytes)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", f.Name, err)
	}
	return nil
}

func decompress(frames io.Reader, read func(io.Reader) error) error {
	plain, err := zstd.NewReader(frames, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return err
	}
	defer plain.Close()
	return read(plain)
}

// maxEntry is larger than any valid log entry. It keeps a corrupt length from exhausting memory.
const maxEntry = 1 << 30

// entries returns a function that decodes the content of a log file, and visits each entry.
func entries(visit func(*nodev1.LogEntry) error) func(io.Reader) error {
	return func(plain io.Reader) error {
		for r := bufio.NewReader(plain); ; {
			e := &nodev1.LogEntry{}
			err := protodelim.UnmarshalOptions{MaxSize: maxEntry}.UnmarshalFrom(r, e)
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err == nil {
				err = visit(e)
			}
			if err != nil {
				return err
			}
		}
	}
}
