package cli

import (
	"io"
	"log/slog"
	"strings"
)

// logFlags configure the nodes' logs.
type logFlags struct {
	LogFormat string `type:"word" default:"text" env:"WRIT_LOG_FORMAT" placeholder:"text|json" help:"Log format: text or json."`
	Verbose   bool   `env:"WRIT_VERBOSE" help:"Enable debug logging."`
}

// AfterApply refuses an unknown log format.
func (f *logFlags) AfterApply() error {
	f.LogFormat = strings.ToLower(f.LogFormat)
	if f.LogFormat != "text" && f.LogFormat != "json" {
		return usage("--log-format is %q: give text or json", f.LogFormat)
	}
	return nil
}

func (f *logFlags) newLogger(w io.Writer, id string, level slog.Leveler) *slog.Logger {
	return slog.New(f.newHandler(w, level)).With(slog.String("node", id))
}

func (f *logFlags) newHandler(w io.Writer, level slog.Leveler) slog.Handler {
	options := &slog.HandlerOptions{Level: level}
	if f.LogFormat == "json" {
		return slog.NewJSONHandler(w, options)
	}
	return slog.NewTextHandler(w, options)
}
