//go:build !linux

package main

import "errors"

func uncache(string) error { return errors.New("the soak runs on Linux only") }
