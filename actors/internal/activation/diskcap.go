package activation

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
)

// keyCost is the approximate number of bytes that storing one command's key takes.
const keyCost = 512

// checkDiskCap refuses a command if the node has reached its disk cap, unless the command frees space.
// Without that exception, a node whose disk is filled with entity states could never get below the cap again.
// The check runs after the handler, because the handler's result d shows whether space is freed.
func (cmds *commands) checkDiskCap(d *decision) error {
	// The record of the jobs is exempt, because a job removes tenants, and must be cancellable.
	if cmds.a.cfg.DiskCapped == nil || cmds.a.ref.Kind == model.JobsKind {
		return nil
	}
	err := cmds.a.cfg.DiskCapped()
	if err != nil && cmds.frees(d) {
		return nil
	}
	return err
}

// frees reports whether the handler's result d deletes the entity, or only shrinks its state or tables.
func (cmds *commands) frees(d *decision) bool {
	if d.deleted {
		return cmds.a.current.version > 0
	}
	if len(d.emitted) > 0 || slices.ContainsFunc(d.entries, func(e *model.Entry) bool { return e.Type != "" }) {
		return false
	}
	freed := proto.Size(cmds.a.current.state) - proto.Size(d.state)
	return freed >= keyCost || freed >= 0 && len(d.entries) > 0
}
