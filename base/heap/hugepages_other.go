//go:build !linux

package heap

import "errors"

func hugePagesOnRequest() bool { return false }

func requestHugePages([]byte) error { return errors.ErrUnsupported }
