//go:build !linux

package disk

import "errors"

func countersOf(string) (Counters, error) { return Counters{}, errors.ErrUnsupported }
