package backup

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"filippo.io/age"

	"writ/base/system"
	"writ/base/textutil"
)

const encrypted = ".age"

// keys holds the keys of a key file. The file's first key is used for encryption, and may be a public key. Any
// of its secret keys can be used for decryption, so that backups stay readable after a key rotation.
type keys struct {
	public    string
	recipient age.Recipient
	secret    map[string]age.Identity // by public key
}

// NewKey writes a new secret key to a new file, as age-keygen does, and returns the public key.
func NewKey(path string) (public string, err error) {
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return "", err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, os.ErrExist) {
		return "", fmt.Errorf("%q exists, and backups may need it: name a new file", path)
	}
	if err != nil {
		return "", err
	}
	if err := system.RestrictToOwner(path); err != nil {
		return "", errors.Join(err, f.Close(), os.Remove(path))
	}
	_, err = fmt.Fprintf(f, "# public key: %s\n%s\n", key.Recipient(), key)
	return key.Recipient().String(), errors.Join(err, f.Sync(), f.Close(), system.SyncDir(filepath.Dir(path)))
}

func readKeys(path string) (k keys, err error) {
	if path == "" {
		return k, nil
	}
	if strings.Contains(path, "AGE-SECRET-KEY-") { // the path is a secret key, which the error must not reveal
		return k, errors.New("key file: name the file that has the key, not the key itself")
	}
	text, err := textutil.ReadFile(path)
	if err == nil {
		k, err = parseKeys(string(text))
	}
	if errors.Is(err, os.ErrPermission) {
		return k, fmt.Errorf("key file: %w; let user %d read it", err, os.Geteuid())
	}
	if err != nil {
		return k, fmt.Errorf("key file %q: %w; \"writ backup key FILE\" makes one", path, err)
	}
	return k, nil
}

func parseKeys(text string) (keys, error) {
	k := keys{secret: map[string]age.Identity{}}
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		public, err := age.ParseX25519Recipient(line)
		if secret, notSecret := age.ParseX25519Identity(line); notSecret == nil {
			public = secret.Recipient()
			k.secret[public.String()] = secret
		} else if err != nil {
			return k, fmt.Errorf("line %d is neither a secret key (AGE-SECRET-KEY-1…) nor a public one (age1…)", i+1)
		} else if k.public != "" && k.public != public.String() {
			return k, fmt.Errorf("line %d is an additional public key, but only the first key encrypts", i+1)
		}
		if k.public == "" {
			k.public, k.recipient = public.String(), public
		}
	}
	if k.public == "" {
		return k, errors.New("it has no key")
	}
	return k, nil
}

func (k keys) encrypt(w io.Writer, fill func(io.Writer) error) error {
	if k.public == "" {
		return fill(w)
	}
	plain, err := age.Encrypt(w, k.recipient)
	if err == nil {
		err = fill(plain)
	}
	if err != nil {
		return err
	}
	return plain.Close()
}

func (k keys) decrypt(name string, r io.Reader) (io.Reader, error) {
	if !strings.HasSuffix(name, encrypted) {
		return r, nil
	}
	var all []age.Identity
	for _, key := range k.secret {
		all = append(all, key)
	}
	return age.Decrypt(r, all...)
}
