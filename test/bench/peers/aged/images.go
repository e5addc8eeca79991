package aged

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"writ/test/bench/peers/volume"
)

// imageDir returns the directory with a setup's images, one for each node.
func (o options) imageDir(s setup) string {
	return filepath.Join(o.images, fmt.Sprintf("%s-%dB", strings.ReplaceAll(s.String(), "/", "-"), o.size))
}

func imageOf(dir string, node int) string { return filepath.Join(dir, fmt.Sprintf("n%d.img", node+1)) }

// logOf returns the file with the output of a setup's servers.
func (o options) logOf(s setup) string { return o.imageDir(s) + ".log" }

// backupOf returns the directory with the backup that the case restore reads.
func (o options) backupOf(s setup) string { return filepath.Join(o.imageDir(s), "backup") }

// prepare makes a setup's images, and its backup if a case needs one, unless an earlier run has.
func (o options) prepare(ctx context.Context, s setup) error {
	if err := errors.Join(os.MkdirAll(o.images, 0o755), os.RemoveAll(o.logOf(s))); err != nil {
		return err
	}
	if o.refill && s.system == thisVersion {
		if err := os.RemoveAll(o.imageDir(s)); err != nil {
			return err
		}
	}
	if err := makeOnce(o.imageDir(s), func(dir string) error { return o.fill(ctx, s, dir) }); err != nil {
		return err
	}
	if !slices.ContainsFunc(o.cases, func(c benchCase) bool { return c.needsBackup && c.appliesTo(s) }) {
		return nil
	}
	return makeOnce(o.backupOf(s), func(dir string) error { return o.backUp(ctx, s, dir) })
}

// makeOnce fills a directory unless it exists. The directory gets its name only when it is complete.
func makeOnce(dir string, fill func(dir string) error) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	began := time.Now()
	log.Printf("making %s", dir)
	draft := dir + ".unfinished"
	if err := errors.Join(os.RemoveAll(draft), os.Mkdir(draft, 0o755)); err != nil {
		return err
	}
	if err := fill(draft); err != nil {
		return errors.Join(err, os.RemoveAll(draft))
	}
	log.Printf("made %s in %v", dir, time.Since(began).Round(time.Second))
	return os.Rename(draft, dir)
}

// baseOf returns the largest of the earlier setups from whose images Writ can grow those of s, or one without orders.
func (o options) baseOf(s setup) (base setup) {
	for _, earlier := range o.setups[:slices.Index(o.setups, s)] {
		alike := s.system != postgreSQL && earlier == s.with(earlier.orders)
		if alike && base.orders < earlier.orders && earlier.orders <= s.orders {
			base = earlier
		}
	}
	return base
}

// fill writes a setup's data at the speed of the local disk, and stops the servers cleanly.
func (o options) fill(ctx context.Context, s setup, dir string) (err error) {
	base := o.baseOf(s)
	c, err := o.newCluster(s, false, func(node int, scratch string) (_ *volume.Volume, err error) {
		if base.orders > 0 {
			err = volume.Copy(ctx, imageOf(o.imageDir(base), node), imageOf(dir, node))
		} else {
			err = volume.Format(ctx, imageOf(dir, node))
		}
		if err != nil {
			return nil, err
		}
		return volume.Edit(ctx, imageOf(dir, node), scratch)
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	c.inherited = base.orders
	if err := c.system.fill(ctx); err != nil {
		return err
	}
	for _, h := range c.hosts {
		if err := errors.Join(h.stop(o.patience), h.volume.Trim(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// backUp makes a backup of a setup's images.
func (o options) backUp(ctx context.Context, s setup, dir string) (err error) {
	o.limits = volume.Limits{IOPS: 1e6, MiBPerSecond: 1e4} // the emulator saves copying the images
	c, err := o.cloneCluster(ctx, s)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	if err := c.serve(ctx); err != nil {
		return err
	}
	return c.writ().command(ctx, "backup", "create", "--unencrypted", "--to", dir, "--share", "100")
}
