package replica

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"writ/persistence"
)

// oldFiles returns the shard files that must be migrated, or an error if there is not enough space for that. It is
// called before anything locks an older version out.
func (h *Host) oldFiles() (paths []string, _ error) {
	var largest int64
	for _, key := range h.kept {
		if path := h.shardPath(key); key.Shard != metaShard && persistence.NeedsMigration(path) {
			paths, largest = append(paths, path), max(largest, persistence.FileSize(path))
		}
	}
	if len(paths) == 0 {
		return nil, nil
	}
	// Each new file replaces its old one before the next is begun.
	if err := h.diskSpace.fits(persistence.MigrationSpace(largest)); err != nil {
		return nil, fmt.Errorf("the shard files in %s are of an older version of Writ, and their migration has not begun: %s", h.shardDir(), err.Error())
	}
	return paths, nil
}

// migrate rewrites old shard files, one at a time. It skips a file that is corrupt or unreadable, because opening its
// replica reports that.
func (h *Host) migrate(paths []string) error {
	for i, path := range paths {
		began, size := time.Now(), persistence.FileSize(path)
		h.logger.Info("migrating a shard file of an older version", slog.String("path", path), slog.Int64("bytes", size),
			slog.Int("file", i+1), slog.Int("files", len(paths)))
		progress := func(read int64) error {
			return h.config.Migrating(fmt.Sprintf("migrating shard file %d of %d: %d%% read", i+1, len(paths), min(100, 100*read/max(size, 1))))
		}
		err := progress(0)
		if err == nil {
			err = persistence.Migrate(path, persistence.Migration{Progress: progress, BeforeReplace: h.config.LockOutOlder})
		}
		_, corrupt := errors.AsType[*persistence.CorruptionError](err)
		_, unread := errors.AsType[*persistence.ReadError](err)
		switch {
		case corrupt || unread:
			h.logger.Warn("shard file not migrated", slog.Any("error", err))
		case err != nil:
			return fmt.Errorf("migrate %s: %w; the file is intact, and the next start continues with it", path, err)
		default:
			h.logger.Info("shard file migrated", slog.String("path", path), slog.Duration("took", time.Since(began)))
		}
	}
	return nil
}
