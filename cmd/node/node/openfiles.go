package node

import (
	"log/slog"

	"writ/internal/platform/system"
)

// openFilesShare is what gRPC may have of the process's open files, and HTTP too. The
// rest stays for stores and peers: a log that cannot open its next file fails for good.
func openFilesShare() int { return system.OpenFilesMax() / 4 }

func (l *Limits) fitOpenFiles(log *slog.Logger) {
	if share := openFilesShare(); l.Gateway.Connections > share {
		log.Warn("gateway.Connections was lowered to fit the open file limit: raise that limit (ulimit -n, LimitNOFILE)",
			slog.Int("connections", share), slog.Int("open_files_needed", 4*l.Gateway.Connections))
		l.Gateway.Connections = share
	}
}
