package node

import (
	"log/slog"

	"writ/internal/platform/system"
)

// openFilesShare returns the number of open files that the gRPC server may use, and likewise the HTTP server.
// The rest of the process's limit is reserved for stores and peers, because a Raft log that cannot open its
// next file fails permanently.
func openFilesShare() int { return system.OpenFilesMax() / 4 }

func (l *Limits) fitOpenFiles(log *slog.Logger) {
	if share := openFilesShare(); l.Gateway.Connections > share {
		log.Warn("gateway.Connections was lowered to fit the open file limit: raise that limit (ulimit -n, LimitNOFILE)",
			slog.Int("connections", share), slog.Int("open_files_needed", 4*l.Gateway.Connections))
		l.Gateway.Connections = share
	}
}
