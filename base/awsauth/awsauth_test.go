package awsauth

import (
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// The request, the key and the signature are AWS's published example of a GET.
func TestSignature(t *testing.T) {
	t.Parallel()
	r := httptest.NewRequest("GET", "https://examplebucket.s3.amazonaws.com/test.txt", nil)
	r.Header.Set("Range", "bytes=0-9")
	key := Credentials{AccessKey: "example", SecretKey: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"}
	err := key.SignS3(r, nil, "us-east-1", time.Date(2013, 5, 24, 0, 0, 0, 0, time.UTC))
	if got := r.Header.Get("Authorization"); !strings.HasSuffix(got, "Signature=f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41") {
		t.Error(got, err)
	}
}

func TestProfileThatIsNotNeeded(t *testing.T) {
	file := filepath.Join(t.TempDir(), "config")
	const profile = "[default]\nrole_arn = arn:aws:iam::1:role/r\nsource_profile = base\nendpoint_url = http://127.0.0.1:1\n[profile base]\nregion = eu-west-1\n"
	if err := os.WriteFile(file, []byte(profile), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, value := range map[string]string{
		"AWS_CONFIG_FILE": file, "AWS_SHARED_CREDENTIALS_FILE": file + ".none", "AWS_PROFILE": "", "AWS_EC2_METADATA_DISABLED": "true",
		"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key", "AWS_REGION": "eu-north-1", "AWS_ENDPOINT_URL": "", "AWS_ENDPOINT_URL_S3": "",
	} {
		t.Setenv(name, value)
	}
	if _, err := new(Chain).S3Settings(t.Context(), true); err == nil || !strings.HasSuffix(err.Error(), "has no credentials") {
		t.Errorf("with the profile's endpoint: %v", err)
	}
	t.Setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:2")
	if s, err := new(Chain).S3Settings(t.Context(), true); err != nil || s.Region != "eu-north-1" || s.Endpoint != "http://127.0.0.1:2" {
		t.Errorf("%+v, %v", s, err)
	}
}
