package cli

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"writ/test/helpers/virtual"
)

func TestReformattedManifestChangesNothing(t *testing.T) { virtual.Test(t, testReformattedManifest) }

func testReformattedManifest(t *testing.T) {
	writ := towards("--addr", startNode(t, nil).Addresses().GRPC)
	var compact, indented bytes.Buffer
	noError(t, json.Compact(&compact, []byte(bankManifest("piggy", "int64 n = 1;"))))
	noError(t, json.Indent(&indented, compact.Bytes(), "", "  "))
	file := manifestFile(t, compact.String())
	if first := writ(t, "deploy", "--file", file); first.status != 0 || strings.Contains(first.out, "unchanged") {
		t.Errorf("the first deploy: %v", first)
	}
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().Bytes(indented.Bytes())
	noError(t, err)
	noError(t, os.WriteFile(file, wide, 0o600))
	writ(t, "deploy", "--file", file).says(t, 0, "manifest is unchanged", "restart the workers")
}
