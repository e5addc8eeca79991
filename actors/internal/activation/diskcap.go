package activation

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
)

// keyCost is about what remembering one command takes, in bytes.
const keyCost = 512

// checkDiskCap refuses a decided command at the disk cap, unless it frees space. Without that
// exception a node that states have filled could never get below its cap again.
func (cmds *commands) checkDiskCap(d *decision) error {
	if cmds.a.cfg.DiskCapped == nil {
		return nil
	}
	err := cmds.a.cfg.DiskCapped()
	if err != nil && cmds.frees(d) {
		return nil
	}
	return err
}

// frees reports whether a decision deletes the entity, or only shrinks its state or tables.
func (cmds *commands) frees(d *decision) bool {
	if d.deleted {
		return cmds.a.current.version > 0
	}
	if len(d.emitted) > 0 || slices.ContainsFunc(d.entries, func(e *entity.Entry) bool { return e.Type != "" }) {
		return false
	}
	freed := proto.Size(cmds.a.current.state) - proto.Size(d.state)
	return freed >= keyCost || freed >= 0 && len(d.entries) > 0
}
