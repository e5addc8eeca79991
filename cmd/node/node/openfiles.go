package node

import (
	"log/slog"

	"writ/base/system"
)

// openFilesShare returns how many file descriptors the gRPC server and the HTTP server may each use: a
// quarter of the process's limit. The rest is reserved for data files and connections to other nodes, because
// a Raft log that cannot open its next file fails permanently.
func openFilesShare() int { return system.OpenFilesMax() / 4 }

func (l *Limits) fitOpenFiles(log *slog.Logger) {
	if share := openFilesShare(); l.Gateway.Connections > share {
		log.Warn("gateway.Connections was lowered to fit the open file limit: raise that limit (ulimit -n, LimitNOFILE)",
			slog.Int("connections", share), slog.Int("open_files_needed", 4*l.Gateway.Connections))
		l.Gateway.Connections = share
	}
}
