package format

import (
	"fmt"

	"writ/base/model"
)

// Require returns nil if the active format has a feature, which is one of this package's constants. Otherwise
// it returns the error that refuses the feature. "what" is the subject of its sentence, such as "a job".
func Require(active, feature uint32, what string) error {
	active = max(active, Oldest)
	if active >= feature {
		return nil
	}
	return fmt.Errorf(`%s needs format %d, and the active format is %d: upgrade all nodes, then run "writ cluster upgrade"`, what, feature, active)
}

// RequireAs is like [Require], but its error is a [model.Error] with the given reason. Use
// [model.NotExecuted] for work that should wait for the upgrade, and [model.Invalid] for an operator's request.
func RequireAs(reason model.Reason, active, feature uint32, what string) error {
	if err := Require(active, feature, what); err != nil {
		return model.Errorf(reason, "%v", err)
	}
	return nil
}
