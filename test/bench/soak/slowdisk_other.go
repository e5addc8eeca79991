//go:build !linux

package main

import (
	"errors"
	"time"
)

func delaySyncs(func() time.Duration) error { return errors.New("only Linux can delay syncs") }
