package sdk

import (
	"testing"

	"writ/actors/apps"
	"writ/actors/apps/manifest"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/deploycheck"
	nodev1 "writ/proto/writ/node/v1"
)

func deploy(t *testing.T, to adminclient.Config, line []byte) {
	t.Helper()
	app, err := manifest.Parse(line)
	if err != nil {
		t.Fatal(err)
	}
	version, err := apps.Stored(app)
	if err != nil {
		t.Fatal(err)
	}
	admin := adminclient.NewCluster(to)
	defer admin.Close()
	service := nodev1.NewAdminServiceClient(admin.Conn(adminclient.AnswersReflection))   // a pipeline may not ask for the status
	if _, err := deploycheck.Retry(t.Context(), func() (*nodev1.DeployResponse, error) { // as "writ deploy" does
		return service.Deploy(t.Context(), &nodev1.DeployRequest{App: app.Name, Change: &nodev1.DeployRequest_Version{Version: version}})
	}); err != nil {
		t.Fatal(err)
	}
}
