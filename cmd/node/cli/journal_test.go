package cli

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/exitcode"
	"writ/internal/wait"
	"writ/test/readmodel"
)

func TestJournalsAndProjections(t *testing.T) {
	t.Parallel()
	revision := uint32(2)
	cluster := nodetest.Start(t, 1, func() []entity.Definer { return readmodel.Kinds(revision) }, func(cfg *node.Config) { cfg.Web.API = "on" })
	entitytest.Call(t, cluster.Client(), readmodel.Write(), "j0", &readmodel.Count{Value: 3})
	wants := func(line string, status int, has string) string {
		t.Helper()
		return wait.For(t, func(context.Context) (string, error) {
			r := call(t, append(strings.Fields(line), "--addr", cluster.Addresses("n1").GRPC)...)
			if r.status != status || !strings.Contains(r.out+r.err, has) {
				return "", fmt.Errorf("%s: %v\nwant exit %d with %q", line, r, status, has)
			}
			return r.out + r.err, nil
		})
	}
	serves := func(path, has string) {
		t.Helper()
		wait.For(t, func(ctx context.Context) (bool, error) {
			req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+cluster.Addresses("n1").HTTP+path, nil)
			req.Header.Set("Writ-Console", "1")
			res, err := http.DefaultClient.Do(req)
			if err != nil {
				return false, err
			}
			defer res.Body.Close()
			if body, _ := io.ReadAll(res.Body); !strings.Contains(string(body), has) {
				return false, fmt.Errorf("%s: %.500s\nwant %q", path, body, has)
			}
			return true, nil
		})
	}
	const read = "journal read --kind diary --id j0 "
	words := strings.Fields(wants(read+"--limit 2", 0, "2 read"))
	cursor := words[len(words)-1]
	wants(read+"--json --cursor "+cursor, 0, `{"sequence":3,`)
	wants(read+"--from 9", exitcode.Refused, "3 entries so far")
	wants("journal read --kind digest --id d0", exitcode.Refused, "keeps no journal")
	wants("projections status --kind diary", 1, "not a read model")
	t.Log(wants("projections status", 0, "current"))
	serves("/v1/diary:journal?id=j0&cursor="+cursor, `[{"sequence":3,`)
	serves("/v1/digest:projection", `"serving_revision":2`)
	serves("/v1/openapi.json", "/v1/diary:journal")

	revision = 1
	cluster.Kill("n1")
	cluster.Restart("n1")
	wants("projections status", 1, "these functions as revision 3")
	serves("/console/api/projections", `"state":"STUCK"`)
	serves("/metrics", `writ_projection_tenants{kind="digest",state="stuck"} 1`)
}
