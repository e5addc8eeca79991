//go:build !unix

package process

import (
	"errors"
	"os/exec"
)

// group cannot be started, because this system has no process groups.
type group struct{}

func startGroup(*exec.Cmd) (*group, error) { return nil, errors.ErrUnsupported }
func (*group) kill()                       {}
func (*group) suspend() (resume func())    { return func() {} }
func dropPrivileges(*exec.Cmd) error       { return errors.ErrUnsupported }
