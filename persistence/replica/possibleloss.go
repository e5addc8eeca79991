package replica

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"writ/base/system"
)

const (
	// PossibleLossFile is the file in a data directory that says why acknowledged commands may be lost, with one
	// reason in each line. It outlives a quarantine, and only an operator deletes it.
	PossibleLossFile = "POSSIBLE_LOSS.txt"
	maxLossReasons   = 16
)

// PossibleLosses returns the lines of a data directory's [PossibleLossFile], the oldest first.
func PossibleLosses(dir string) ([]string, error) {
	text, err := os.ReadFile(filepath.Join(dir, PossibleLossFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' || r == '\r' }), err
}

// notePossibleLoss adds a line to the PossibleLossFile.
func (h *Host) notePossibleLoss(reason string) error {
	h.logger.Error("acknowledged commands may be lost", slog.String("reason", reason))
	reasons, err := PossibleLosses(h.config.Dir)
	if err != nil || slices.Contains(reasons, reason) || len(reasons) >= maxLossReasons {
		return err
	}
	text := strings.Join(append(reasons, reason), "\n") + "\n"
	return system.WriteFileSynced(filepath.Join(h.config.Dir, PossibleLossFile), []byte(text), 0o640)
}
