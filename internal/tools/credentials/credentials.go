package credentials

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"time"

	"writ/base/system"
	"writ/internal/api/auth"
)

// These are the files in the directory, as slash-separated paths. The Compose files name them too.
const (
	CAKey      = "ca.key"
	CACert     = "public/ca.crt"
	GossipKey  = "cluster/gossip.key"
	TokenTable = "cluster/tokens.json"
)

// NodeCert returns the path of a node's certificate in the directory.
func NodeCert(node string) string { return path.Join("nodes", node, "tls.crt") }

// NodeKey returns the path of a node's private key in the directory.
func NodeKey(node string) string { return path.Join("nodes", node, "tls.key") }

// TokenFile returns the path of a role's token in the directory.
func TokenFile(role string) string { return path.Join("tokens", role) }

// The modes of files. The package's comment explains why some are readable by everybody.
const (
	private fs.FileMode = 0o600
	mounted fs.FileMode = 0o644
)

// Request says which credentials are wanted.
type Request struct {
	Dir   string
	Nodes []Node
	// Tenant is the tenant of the tokens. The default is "default".
	Tenant string
	// Renew replaces the certificates of the nodes, which must exist.
	Renew bool
}

// Plan holds credentials that are ready to be written.
type Plan struct {
	Dir string `json:"dir"`
	// New is set if the plan creates the CA, the gossip key and the tokens, besides the nodes' certificates.
	New   bool     `json:"new"`
	Files []string `json:"files"`
	// Expires is when the nodes' new certificates expire.
	Expires time.Time `json:"expires"`

	files []file
}

type file struct {
	name    string
	content []byte
	mode    fs.FileMode
}

func (p *Plan) add(name string, content []byte, mode fs.FileMode) {
	p.files = append(p.files, file{name, content, mode})
	p.Files = append(p.Files, name)
}

// Prepare checks a request and makes its credentials, without writing anything.
func Prepare(req Request, now time.Time) (*Plan, error) {
	entries, err := os.ReadDir(req.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	p := &Plan{Dir: req.Dir, New: len(entries) == 0}
	var ca *authority
	switch {
	case p.New && req.Renew:
		err = fmt.Errorf("%s has no credentials to renew: name their directory with --dir", req.Dir)
	case p.New:
		ca, err = p.addCluster(cmp.Or(req.Tenant, auth.DefaultTenant), now)
	case req.Tenant != "":
		err = fmt.Errorf("%s is not empty, and its tokens stay as they are: omit --tenant, or choose another --dir", req.Dir)
	default:
		ca, err = loadAuthority(req.Dir, now)
	}
	if err != nil {
		return nil, err
	}
	for _, node := range req.Nodes {
		if err := p.addNode(ca, node, req.Renew, now); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// addCluster adds what all nodes share, and returns the new CA.
func (p *Plan) addCluster(tenant string, now time.Time) (*authority, error) {
	p.add(".gitignore", []byte("*\n"), mounted)
	if err := p.addTokens(tenant); err != nil {
		return nil, fmt.Errorf("--tenant: %w", err)
	}
	key := make([]byte, 32)
	_, _ = rand.Read(key) // it never fails
	p.add(GossipKey, []byte(base64.StdEncoding.EncodeToString(key)+"\n"), mounted)
	ca, pair, err := newAuthority(now)
	if err != nil {
		return nil, err
	}
	p.add(CACert, pair.cert, mounted)
	p.add(CAKey, pair.key, private)
	return ca, nil
}

func (p *Plan) addNode(ca *authority, node Node, renew bool, now time.Time) error {
	existing := filepath.Join(p.Dir, NodeCert(node.Name))
	_, err := os.Stat(existing)
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case err != nil && !missing:
		return err
	case missing && renew:
		return fmt.Errorf("node %s has no certificate to renew: omit --renew to add one", node.Name)
	case !missing && !renew:
		return fmt.Errorf("node %s already has a certificate, %s: add --renew to replace it, or name only new nodes", node.Name, existing)
	case renew && len(node.Addresses) == 0:
		if node.Addresses, err = addressesIn(existing); err != nil {
			return fmt.Errorf("%w; give the node's addresses, as in %s=HOST", err, node.Name)
		}
	}
	pair, err := ca.issue(node, now)
	if err != nil {
		return err
	}
	p.add(NodeKey(node.Name), pair.key, mounted)
	p.add(NodeCert(node.Name), pair.cert, mounted)
	p.Expires = pair.expires
	return nil
}

// Write writes the files.
func (p *Plan) Write() error {
	if err := makePrivate(p.Dir); err != nil {
		return err
	}
	for _, f := range p.files {
		err := f.write(p.Dir)
		if err != nil && p.New {
			return fmt.Errorf("%w; the credentials are not complete: remove %s before you try again", err, p.Dir)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// makePrivate creates a directory that only its owner can enter.
func makePrivate(dir string) error {
	const ownerOnly = 0o700
	if err := os.MkdirAll(dir, ownerOnly); err != nil {
		return err
	}
	if err := cmp.Or(os.Chmod(dir, ownerOnly), system.RestrictToOwner(dir)); err != nil {
		return err
	}
	info, err := os.Stat(dir)
	if err == nil && info.Mode().Perm() != ownerOnly && runtime.GOOS != "windows" {
		return fmt.Errorf("the file system of %s ignores permissions, so other users could read the secrets: choose another --dir", dir)
	}
	return err
}

// write replaces the file atomically, because a running node may be reading it. The modes do not depend on the umask.
func (f file) write(dir string) error {
	for parent := path.Dir(f.name); parent != "."; parent = path.Dir(parent) {
		full := filepath.Join(dir, parent)
		if err := cmp.Or(os.MkdirAll(full, 0o755), os.Chmod(full, 0o755)); err != nil {
			return err
		}
	}
	name := filepath.Join(dir, f.name)
	temp, err := os.CreateTemp(filepath.Dir(name), ".new-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(temp.Name()) }() // it is gone after the rename
	_, err = temp.Write(f.content)
	if err := errors.Join(err, temp.Chmod(f.mode), temp.Sync(), temp.Close()); err != nil {
		return err
	}
	return system.Rename(temp.Name(), name)
}
