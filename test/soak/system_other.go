//go:build !linux

package main

import (
	"errors"
	"time"
)

func uncache(string) error { return errors.New("the soak runs on Linux only") }

func threadTime() time.Duration { return time.Duration(time.Now().UnixNano()) }
