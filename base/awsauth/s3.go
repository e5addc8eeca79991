package awsauth

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/sts"

	"writ/base/textutil"
)

// S3Settings is what the environment and the profile say about S3.
type S3Settings struct {
	// Endpoint is empty for AWS itself.
	Region, Endpoint string
	// Transport is nil unless a bundle of certificates is configured.
	Transport http.RoundTripper
}

// S3Settings reads the settings without using the network. A caller that has a key needs no profile.
func (c *Chain) S3Settings(ctx context.Context, hasKey bool) (S3Settings, error) {
	loaded, err := c.load(ctx)
	if err != nil && hasKey && environmentSuffices() {
		var plain aws.Config
		plain, err = config.LoadDefaultConfig(ctx, config.WithSharedConfigFiles([]string{}), config.WithSharedCredentialsFiles([]string{}))
		loaded = &plain
	}
	if _, missing := errors.AsType[config.SharedConfigProfileNotExistError](err); missing && hasKey {
		return S3Settings{Region: defaultRegion}, nil
	} else if err != nil {
		return S3Settings{}, err
	}
	s := S3Settings{Region: loaded.Region, Endpoint: aws.ToString(loaded.BaseEndpoint)}
	if client, ok := loaded.HTTPClient.(*awshttp.BuildableClient); ok {
		s.Transport = client.GetTransport()
	}
	ignored, _, err := config.GetIgnoreConfiguredEndpoints(ctx, loaded.ConfigSources)
	for _, source := range loaded.ConfigSources {
		if profile, ok := source.(config.SharedConfig); ok && !ignored {
			if endpoint, found, _ := profile.GetServiceBaseEndpoint(ctx, "S3"); found { // it only reads a map
				s.Endpoint = endpoint
			}
		}
	}
	return s, err
}

// environmentSuffices reports whether a profile could change neither the region nor the endpoint.
func environmentSuffices() bool {
	if cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")) == "" {
		return false
	}
	text, err := textutil.ReadFile(cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFilename()))
	hasNoEndpoint := errors.Is(err, fs.ErrNotExist) || (err == nil && !bytes.Contains(text, []byte("endpoint_url")))
	return hasNoEndpoint || cmp.Or(os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL")) != ""
}

// S3Endpoint returns the address of AWS's S3 in a region. Its domain depends on the region's partition, such as
// China. The rules for STS supply it, because the SDK's package for S3 would add four modules.
func S3Endpoint(ctx context.Context, region string) (string, error) {
	resolved, err := sts.NewDefaultEndpointResolverV2().ResolveEndpoint(ctx, sts.EndpointParameters{Region: &region})
	if err != nil {
		return "", fmt.Errorf("AWS_REGION must be like eu-west-1: %w", err)
	}
	return "https://s3" + strings.TrimPrefix(resolved.URI.Host, "sts"), nil
}
