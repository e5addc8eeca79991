package kafka

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestIAMLoginFollowsTheCredentialsFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "credentials")
	for name, value := range map[string]string{
		"AWS_SHARED_CREDENTIALS_FILE": file, "AWS_CONFIG_FILE": file + ".none", "AWS_EC2_METADATA_DISABLED": "true",
		"AWS_ACCESS_KEY_ID": "", "AWS_PROFILE": "", "AWS_WEB_IDENTITY_TOKEN_FILE": "", "AWS_REGION": "eu-west-1",
	} {
		t.Setenv(name, value)
	}
	mechanism := (&Cluster{SASL: saslIAM}).mechanism(nil)
	for _, key := range []string{"FIRSTKEY", "RENEWEDKEY"} {
		if err := os.WriteFile(file, fmt.Appendf(nil, "[default]\naws_access_key_id = %s\naws_secret_access_key = s\n", key), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, login, err := mechanism.Authenticate(t.Context(), "localhost:9098"); err != nil || !strings.Contains(string(login), key) {
			t.Errorf("%v: the login is %s, want the key %s", err, login, key)
		}
	}
}

func TestRisksOfTheEventsTimes(t *testing.T) {
	t.Parallel()
	for setting, want := range map[string]string{
		"retention.ms=3600000":                   "retention of 1h0m0s",
		"message.timestamp.before.max.ms=600000": "refuses events that are delayed for longer than 10m0s",
		"message.timestamp.type=LogAppendTime":   "",
		"retention.ms=-1":                        "",
		"cleanup.policy=compact":                 "",
	} {
		settings := map[string]string{"cleanup.policy": "delete", "retention.ms": "604800000"}
		name, value, _ := strings.Cut(setting, "=")
		settings[name] = value
		if got := timestampRisk(settings); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: %q, want %q", setting, got, want)
		}
	}
}
