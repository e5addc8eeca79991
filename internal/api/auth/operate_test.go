package auth

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

func identityOf(t *testing.T, entry string) Identity {
	t.Helper()
	id, err := mustParse(t, `{"t": `+entry+`}`).Bearer(bearing(t.Context(), "t"))
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func TestOperateIncludesNoReading(t *testing.T) {
	t.Parallel()
	for may, want := range map[string][]Permission{
		`"operate"`:                  {Operate},
		`"operate", "contract"`:      {ManageContract, Operate},
		`"operate", "write"`:         {Read, Write, Operate},
		`"operate", "view", "lanes"`: {Read, View, ManageLanes, Operate},
		`"cluster"`:                  {Read, View, ManageCluster},
		`"write"`:                    {Read, Write},
	} {
		if got := identityOf(t, `{"tenant": "a", "may": [`+may+`]}`).Permissions; !slices.Equal(got, want) {
			t.Errorf("%s gives %v, want %v", may, got, want)
		}
	}
	for _, p := range []Permission{ManageBackups, ManageLanes, ManageCrashes, ManageDefinitions, Pause} {
		_, err := ParseCredentials(fmt.Appendf(nil, `{"t": {"tenant": "a", "may": ["operate", %q]}}`, p))
		if err == nil || !strings.Contains(err.Error(), "customers' data") {
			t.Errorf("operate with %s: %v", p, err)
		}
	}
	if _, err := identityOf(t, `{"tenant": "a", "may": ["operate", "read"]}`).InTenant("b"); model.ReasonOf(err) != model.Denied {
		t.Errorf("reading in another tenant: %v", err)
	}
}

func TestDeletingNeedsAccessToTheTenant(t *testing.T) {
	t.Parallel()
	for entry, allowed := range map[string]bool{
		`{"tenant": "beta", "may": ["cluster"]}`:                   false,
		`{"tenant": "beta", "admin": true}`:                        false,
		`{"tenant": "gamma", "may": ["cluster"]}`:                  false,
		`{"tenant": "gamma", "may": ["write"]}`:                    false,
		`{"tenant": "beta", "may": ["operate"], "tenants": ["*"]}`: false,
		`{"tenant": "gamma", "may": ["cluster", "write"]}`:         true,
		`{"tenant": "gamma", "admin": true}`:                       true,
		`{"tenant": "beta", "may": ["cluster"], "tenants": ["*"]}`: true,
	} {
		err := identityOf(t, entry).AllowMethod(nodev1.AdminService_DeleteEntities_FullMethodName, &nodev1.DeleteEntitiesRequest{Tenant: "gamma"})
		if (err == nil) != allowed {
			t.Errorf("%s: %v", entry, err)
		}
	}
}

func TestWhoMayCheckValues(t *testing.T) {
	t.Parallel()
	for may, allowed := range map[string]bool{`["view"]`: true, `["operate"]`: false, `["deploy"], "kinds": ["other"]`: false, `["deploy"]`: true, `["write"]`: false} {
		req := &nodev1.CountStoredRequest{Kind: "order", Descriptors: []byte{0}}
		if err := identityOf(t, `{"tenant": "a", "may": `+may+`}`).AllowMethod(nodev1.TenantService_CountStored_FullMethodName, req); (err == nil) != allowed {
			t.Errorf("%s: %v", may, err)
		}
	}
}

const secretText = "a customer's data"

// fill sets every text and bytes field of a message, at any depth, to secretText.
func fill(m protoreflect.Message) {
	value := func(field protoreflect.FieldDescriptor, zero protoreflect.Value) protoreflect.Value {
		switch {
		case field.Kind() == protoreflect.StringKind:
			return protoreflect.ValueOfString(secretText)
		case field.Kind() == protoreflect.BytesKind:
			return protoreflect.ValueOfBytes([]byte(secretText))
		case field.Message() != nil:
			fill(zero.Message())
		}
		return zero
	}
	for i := range m.Descriptor().Fields().Len() {
		switch field := m.Descriptor().Fields().Get(i); {
		case field.IsMap():
			entries := m.Mutable(field).Map()
			entries.Set(value(field.MapKey(), field.MapKey().Default()).MapKey(), value(field.MapValue(), entries.NewValue()))
		case field.IsList():
			list := m.Mutable(field).List()
			list.Append(value(field, list.NewElement()))
		default:
			m.Set(field, value(field, m.NewField(field)))
		}
	}
}

// visible adds to found the names of the fields that hold secretText.
func visible(m protoreflect.Message, found map[string]bool) {
	m.Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		check := func(v protoreflect.Value) {
			switch v := v.Interface().(type) {
			case protoreflect.Message:
				visible(v, found)
			case string, []byte:
				if fmt.Sprintf("%s", v) == secretText {
					found[string(field.FullName())] = true
				}
			}
		}
		switch {
		case field.IsMap():
			v.Map().Range(func(key protoreflect.MapKey, v protoreflect.Value) bool {
				check(key.Value())
				check(v)
				return true
			})
		case field.IsList():
			check(v.List().Get(0))
		default:
			check(v)
		}
		return true
	})
}

// Every text that Operate can see must be listed in testdata/operate-fields.txt. A new field fails this test until
// somebody has decided whether it can hold customers' data.
func TestOperateSeesOnlyReviewedFields(t *testing.T) {
	t.Parallel()
	id, viewer, found := identityOf(t, `{"tenant": "a", "may": ["operate"]}`), identityOf(t, `{"tenant": "a", "may": ["view"]}`), map[string]bool{}
	for method := range methods {
		if id.AllowMethod(method, nil) != nil {
			continue
		}
		name := protoreflect.FullName(strings.ReplaceAll(method[1:], "/", "."))
		described, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
		if err != nil {
			t.Fatal(err)
		}
		rpc := described.(protoreflect.MethodDescriptor)
		output, err := protoregistry.GlobalTypes.FindMessageByName(rpc.Output().FullName())
		if err != nil || rpc.IsStreamingServer() || !Redacts(method) {
			t.Fatalf("the response of %s is not redacted (%v)", method, err)
		}
		response := output.New()
		fill(response)
		before := proto.Clone(response.Interface())
		visible(id.Redact(response.Interface()).ProtoReflect(), found)
		if !proto.Equal(viewer.Redact(response.Interface()), before) {
			t.Errorf("the response of %s was changed, or is redacted for a viewer", method)
		}
	}
	reviewed, err := os.ReadFile("testdata/operate-fields.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, field := range slices.Sorted(maps.Keys(found)) {
		if !slices.Contains(strings.Fields(string(reviewed)), field) {
			t.Errorf("%s is visible with operate: hide it in Redact if it can hold customers' data, else list it in testdata/operate-fields.txt", field)
		}
	}
}
