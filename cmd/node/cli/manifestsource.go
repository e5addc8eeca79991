package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"writ/actors/apps/manifest"
	"writ/base/syncutil"
	"writ/base/system"
	"writ/base/textutil"
)

// manifestOf runs the app's program, given by argv, with environment variables that make it write its
// manifest, which is one line of JSON. A program that goes on running afterwards, such as a web server, is
// stopped. It also gets the variables in env.
func manifestOf(ctx context.Context, std streams, argv []string, env ...string) ([]byte, error) {
	const (
		patience = 5 * time.Minute // "go run" may have to compile first
		exitTime = 2 * time.Second
	)
	dir, err := os.MkdirTemp("", "writ-manifest-")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	output, err := os.Create(filepath.Join(dir, "output"))
	if err != nil {
		return nil, err
	}
	defer func() { _ = output.Close() }()
	file := filepath.Join(dir, "manifest")
	find := func() ([]byte, error) {
		text, err := textutil.ReadFile(file)
		if err != nil { // a program in a container prints its manifest
			text, _ = textutil.ReadFile(output.Name())
		}
		return manifestLine(text, "the output of "+argv[0])
	}

	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	running, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		for syncutil.Sleep(running, 100*time.Millisecond) {
			if line, _ := find(); json.Valid(line) {
				syncutil.Sleep(running, exitTime)
				stop()
			}
		}
	}()
	cmd := exec.CommandContext(running, argv[0], argv[1:]...)
	cmd.Env = append(slices.Concat(os.Environ(), env), manifest.PrintEnv+"=1", manifest.FileEnv+"="+file)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = output, std.err, time.Second
	if err := system.RunGroup(running, cmd); err != nil && (running.Err() == nil || ctx.Err() != nil) && !errors.Is(err, exec.ErrWaitDelay) {
		return nil, fmt.Errorf("%s must print its manifest and exit when %s is set: %w", argv[0], manifest.PrintEnv, cmp.Or(ctx.Err(), err))
	}
	return find()
}

// manifestLine finds the manifest among the other lines that an app may print. It prefers the last JSON
// object with the field "kinds". Failing that, it returns the last line that looks like a JSON object, so that
// the parser can say what is wrong with it.
func manifestLine(text []byte, where string) (found []byte, _ error) {
	for len(text) > 0 { // a slice of all lines could take many times the text's size
		newline := bytes.LastIndexByte(text, '\n')
		line := bytes.TrimSuffix(text[newline+1:], []byte("\r"))
		text = text[:max(newline, 0)]
		if !bytes.HasPrefix(line, []byte(`{"`)) {
			continue
		}
		var fields struct{ Kinds json.RawMessage } // not a slice, whose elements could take many times the line's size
		if json.Unmarshal(line, &fields) == nil && bytes.HasPrefix(fields.Kinds, []byte("[")) {
			return line, nil
		}
		if found == nil {
			found = line
		}
	}
	if found == nil {
		return nil, fmt.Errorf("%s has no manifest, which is one line of JSON that a worker prints when %s is set", where, manifest.PrintEnv)
	}
	return found, nil
}

// readManifest reads a file with a worker's output, or with a manifest that an editor or a shell has reformatted.
func readManifest(path string) ([]byte, error) {
	text, err := textutil.ReadFile(path)
	if err != nil {
		return nil, err
	}
	// A manifest on one line stays as it is, because its hash is its version.
	text = bytes.TrimSpace(text)
	var compact bytes.Buffer
	if bytes.ContainsRune(text, '\n') && json.Compact(&compact, text) == nil {
		text = compact.Bytes()
	}
	return manifestLine(text, path)
}
