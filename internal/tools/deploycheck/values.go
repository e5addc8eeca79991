package deploycheck

import (
	"context"

	"google.golang.org/grpc/status"

	"writ/actors/apps/schema"
	"writ/base/model"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// CheckValues finds the stored values of some kinds that do not fit the declarations in the descriptors of a
// schema.Version. If the nodes cannot tell, it returns the reason in unchecked.
func CheckValues(ctx context.Context, cluster *adminclient.Cluster, descriptors []byte, kinds []string) (found *nodev1.BadValues, unchecked string, _ error) {
	found = &nodev1.BadValues{}
	tenants := nodev1.NewTenantServiceClient(cluster.Conn(adminclient.AnswersReflection))
	for _, kind := range kinds {
		res, err := Retry(ctx, func() (*nodev1.CountStoredResponse, error) {
			return tenants.CountStored(ctx, &nodev1.CountStoredRequest{Kind: kind, Descriptors: descriptors})
		})
		switch st := status.Convert(err); {
		case denied(err):
			return found, `the token needs the permission "deploy" or "view"`, nil
		case adminclient.ReasonOf(st) == string(model.Invalid):
			return found, adminclient.Readable(err).Error(), nil
		case err != nil:
			return nil, "", err
		}
		schema.AddBadValues(found, res.GetBadValues())
	}
	return found, "", nil
}
