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
	options := &slog.HandlerOptions{Level: level}
	var handler slog.Handler = slog.NewTextHandler(w, options)
	if f.LogFormat == "json" {
		handler = slog.NewJSONHandler(w, options)
	}
	return slog.New(handler).With(slog.String("node", id))
}
