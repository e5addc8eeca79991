package cli

import (
	"context"
	"fmt"
	"os"

	"writ/actors/apps/definitions"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// devDefinitions holds the flags that name the files of sink and source definitions that "writ dev" loads.
type devDefinitions struct {
	SinkFile   string `name:"sinks" type:"path" placeholder:"FILE" help:"Set the sinks in this JSON file at the start, as \"writ sinks set --yes\" does. If the cluster has tokens, it uses the one in WRIT_TOKEN."`
	SourceFile string `name:"sources" type:"path" placeholder:"FILE" help:"Set the sources in this JSON file at the start."`
}

// read reads the definition files, and returns one request for sinks and one for sources. If a file is not
// given, its request contains no definitions.
func (d devDefinitions) read() ([]*nodev1.ChangeDefinitionsRequest, error) {
	requests := []*nodev1.ChangeDefinitionsRequest{{Class: nodev1.Definition_SINK, Confirmed: true}, {Class: nodev1.Definition_SOURCE, Confirmed: true}}
	for i, path := range []string{d.SinkFile, d.SourceFile} {
		if path == "" {
			continue
		}
		file, err := readJSON(path)
		if err == nil {
			requests[i].Set, err = definitions.Parse(file)
		}
		if err != nil {
			return nil, usage("--%ss %s: %w", definitions.Noun(requests[i].GetClass()), path, err)
		}
	}
	return requests, nil
}

// define sends the sink and source definitions in requests to the node at address. It then prints the
// definitions that have problems, and those that a kind declares but nobody has defined.
func define(ctx context.Context, std streams, address string, requests []*nodev1.ChangeDefinitionsRequest) error {
	cluster := adminclient.NewCluster(adminclient.Config{Addresses: []string{address}, Token: os.Getenv("WRIT_TOKEN")})
	defer cluster.Close()
	for _, req := range requests {
		noun := definitions.Noun(req.GetClass())
		if len(req.GetSet()) > 0 {
			res, err := cluster.Admin().ChangeDefinitions(ctx, req)
			if err != nil {
				return fmt.Errorf("--%ss: %w", noun, adminclient.Readable(err))
			}
			for _, change := range res.GetChanges() {
				fmt.Fprintf(std.err, "%s %s is %s\n", noun, change.GetName(), change.GetWhat())
			}
		}
		// Ignore an error, because the cluster works without this report.
		list, _ := adminclient.Definitions(ctx, cluster.Admin(), req.GetClass(), "", false)
		printProblems(std.err, list)
	}
	return nil
}
