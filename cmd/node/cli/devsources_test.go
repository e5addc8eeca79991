package cli

import (
	"os"
	"path/filepath"
	"testing"
)

func TestDevFollowsLinks(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	at := func(name string) string { return filepath.Join(home, name) }
	for _, dir := range []string{"shop/data", "shop/.writ-backup", "common", "packages", "other"} {
		noError(t, os.MkdirAll(at(dir), 0o700))
	}
	for link, target := range map[string]string{
		"link": "shop", "shop/common": "common", "common/loop": "common", "shop/up": ".", "shop/broken": "absent",
		"shop/linked.py": "linked.py", "shop/node_modules": "packages",
	} {
		noError(t, os.Symlink(at(target), at(link)))
	}
	sources := devSources{root: at("link"), dataDir: at("link/data")}
	for file, watched := range map[string]bool{
		"shop/app.py": true, "common/a.py": true, "linked.py": true,
		"shop/notes.txt": false, "shop/data/a.py": false, "shop/.writ-backup/a.py": false, "packages/a.js": false, "other/a.py": false,
	} {
		for _, content := range []string{"new", "edited"} {
			before := sources.fingerprint()
			noError(t, os.WriteFile(at(file), []byte(content), 0o600))
			if noticed := sources.fingerprint() != before; noticed != watched {
				t.Errorf("%s file %s: noticed is %v", content, file, noticed)
			}
		}
	}
}
