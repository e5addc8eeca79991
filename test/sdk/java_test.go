package sdk

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"writ/actors/account"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
)

// TestJava compiles the stubs of all protos for the JVM, and runs the example of the gRPC guide.
func TestJava(t *testing.T) {
	const tools, protos = "../../bin/grpc-java/", "../../sdk/jvm/proto"
	if _, err := os.Stat(tools); err != nil || testing.Short() {
		t.Skip(`slow, and needs grpc-java: run "scripts/install-tool grpc-java"`)
	}
	t.Parallel()
	run := func(args ...string) string { return processtest.Run(t, process.Command{Args: args}) }
	find := func(patterns ...string) (files []string) {
		for _, pattern := range patterns {
			found, err := filepath.Glob(pattern)
			if len(found) == 0 {
				t.Fatalf("there is no %s: %v", pattern, err)
			}
			files = append(files, found...)
		}
		return files
	}
	dir := t.TempDir()
	classpath := tools + "*:" + dir
	runtime, err := filepath.Abs(find(tools + "protobuf-java-[0-9]*.jar")[0])
	if err != nil {
		t.Fatal(err)
	}
	include := t.TempDir()
	processtest.Run(t, process.Command{Args: []string{"jar", "xf", runtime, "google"}, Dir: include})
	run(slices.Concat(
		find(tools+"protoc-[0-9]*.exe"),
		[]string{"-I", protos, "-I", include, "--java_out", dir, "--grpc-java_out", dir},
		[]string{"--plugin=protoc-gen-grpc-java=" + find(tools + "protoc-gen-grpc-java-*.exe")[0]},
		find(protos+"/writ/v1/*.proto", protos+"/writ/*/v1/*.proto"),
	)...)
	sources := find("../../examples/java/*.java", dir+"/writ/v1/*.java", dir+"/writ/*/v1/*.java")
	run(append([]string{"javac", "-J-XX:TieredStopAtLevel=1", "-encoding", "UTF-8", "-cp", classpath, "-d", dir}, sources...)...)

	cluster := nodetest.Start(t, 1, account.Kinds, func(c *node.Config) { c.Shards = 1 })
	target := "dns:///" + cluster.Addresses("n1").GRPC
	for _, want := range []string{"executed: 500\n", "replayed: 500\n"} {
		if got := run("java", "-XX:TieredStopAtLevel=1", "-cp", classpath, "DepositExample", target, "../../deploy/grpc/service_config.json", "order-1"); got != want {
			t.Errorf("the example prints %q, want %q", got, want)
		}
	}
}
