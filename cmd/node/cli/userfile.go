package cli

import (
	"errors"
	"fmt"
	"io/fs"

	"writ/internal/tools/bulk"
)

// These limit the text of the files that subcommands keep in memory.
const (
	maxJSONFile = 16 << 20 // definitions, or a state
	maxListFile = 64 << 20 // verdicts or sagas
)

// fileName returns the name of a file in messages. The path "-" means standard input.
func fileName(path string) string {
	if path == "-" {
		return "standard input"
	}
	return path
}

// readJSON reads a file with one JSON value.
func readJSON(path string) ([]byte, error) {
	text, err := bulk.ReadJSON(path, maxJSONFile)
	if _, named := errors.AsType[*fs.PathError](err); err != nil && !named {
		err = fmt.Errorf("%s: %w", fileName(path), err)
	}
	return text, err
}

// eachItem reads a file that lists things. An error in its contents counts as one in the command line.
func eachItem(path string, visit func(bulk.Item) error) error {
	err := bulk.EachItem(path, maxListFile, visit)
	if _, unreadable := errors.AsType[*fs.PathError](err); err != nil && !unreadable {
		return usage("%s: %w", fileName(path), err)
	}
	return err
}
