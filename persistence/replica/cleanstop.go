package replica

import (
	"encoding/json"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
)

// cleanMarksFile lists the shard files that were closed without an error.
const cleanMarksFile = "scrubs.json"

// closedFile describes a shard file at a clean stop. Its times are Unix nanoseconds.
type closedFile struct {
	Scrubbed int64 `json:"scrubbed"`
	Modified int64 `json:"modified"`
	// TrustCache says that the page cache holds nothing of a failed write. An old mark lacks it, and its writer may have
	// inherited such pages from an earlier process.
	TrustCache bool `json:"trust_cache"`
}

// saveCleanMarks marks the files of closed replicas. Losing that only causes earlier scrubs and a cold cache, so it is not
// synced.
func (h *Host) saveCleanMarks(replicas []*Replica) {
	marks := map[string]closedFile{}
	for _, r := range replicas {
		if info, err := os.Stat(r.path()); err == nil && r.failure.Load() == nil {
			marks[info.Name()] = closedFile{Scrubbed: r.checked.Load(), Modified: info.ModTime().UnixNano(), TrustCache: true}
		}
	}
	if len(marks) == 0 {
		return
	}
	content, _ := json.Marshal(marks) // these types cannot fail
	if err := os.WriteFile(filepath.Join(h.config.Dir, cleanMarksFile), content, 0o600); err != nil {
		h.logger.Warn("the next start will treat this stop as a crash", slog.Any("error", err))
	}
}

// loadCleanMarks returns the marks of the files that nothing has changed since. It removes them from the directory, so
// that none is left after a crash. That needs no sync, because a power cut empties the page cache too.
func (h *Host) loadCleanMarks() (marks map[string]closedFile) {
	path := filepath.Join(h.config.Dir, cleanMarksFile)
	content, err := os.ReadFile(path)
	if os.Remove(path) != nil || err != nil || json.Unmarshal(content, &marks) != nil {
		return nil
	}
	maps.DeleteFunc(marks, func(name string, mark closedFile) bool {
		info, err := os.Stat(filepath.Join(h.shardDir(), name))
		return err != nil || info.ModTime().UnixNano() != mark.Modified
	})
	return marks
}

// takeCleanMark returns a file's mark, or the zero value. A mark is valid only for the first attempt to open the file.
func (h *Host) takeCleanMark(path string) closedFile {
	h.mu.Lock()
	defer h.mu.Unlock()
	name := filepath.Base(path)
	mark := h.cleanFiles[name]
	delete(h.cleanFiles, name)
	return mark
}
