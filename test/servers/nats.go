package servers

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// NATSWith starts the installed NATS with JetStream and a configuration file, and returns its address.
func NATSWith(t T, config string) string {
	t.Helper()
	return startNATS(t, program(t, "nats-server", "install the package nats-server", "/usr/sbin"), config)
}

// NATSCluster starts three servers of NATS 2.10 with the same configuration, and returns their
// addresses. JetStream is available once they have elected a leader.
func NATSCluster(t T, config string) (addrs []string) {
	t.Helper()
	const install = `run "scripts/install-tool nats-server"`
	path := program(t, "nats-server", install, "../../bin")
	if version, _ := exec.Command(path, "-v").Output(); !strings.Contains(string(version), "v2.10.") {
		t.Skipf("NATS 2.10 is not installed: %s", install)
	}
	routes := []string{"127.0.0.1:" + freePort(t), "127.0.0.1:" + freePort(t), "127.0.0.1:" + freePort(t)}
	for i, route := range routes {
		addrs = append(addrs, startNATS(t, path, fmt.Sprintf("%s\nserver_name: n%d\ncluster {name: test, listen: %q, routes: [\"nats://%s\"]}",
			config, i, route, strings.Join(routes, `", "nats://`))))
	}
	return addrs
}

func startNATS(t T, path, config string) string {
	t.Helper()
	dir := directory(t)
	file := filepath.Join(dir, "nats.conf")
	must(t, os.WriteFile(file, []byte(config), 0o600))
	return serve(t, "Server is ready", path, "-a", "127.0.0.1", "-js", "-sd", dir, "-c", file, "-p")
}
