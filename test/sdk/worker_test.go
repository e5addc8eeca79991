package sdk

import (
	"encoding/hex"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/actors/apps/manifest"
	"writ/test/conformance"
)

func TestWorkers(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow, and needs Python and Node.js")
	}
	dir := install(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "bash", "-euc", `
		cp ../../examples/sagas/python/{order,vendor}.py ../../examples/sagas/typescript/src/{{order,vendor,worker}.ts,node.d.ts} ../../examples/*/submit.* "$0"
		cd "$0"
		export WRIT_BINARY=$2
		for name in order vendor worker; do sed 's|./writ/index.js|writ|; s|\.js"|.mjs"|' $name.ts >$name.mts; done
		./python budget_test.py
		node budget_test.mjs
		./python kits_test.py
		node kits_test.mjs
		./python flows_test.py
		node flows_test.mjs
		example() { sed -n '/^## /q; /^'"$2"'[a-z]/,/^'"$2"'$/p' "$OLDPWD/../../docs/reference/$1.md" | grep -v "^$2"; }
		example python "$1" >example.py
		example typescript "$1" >example.mts
		echo 'import { App, int } from "writ"; new App("a.v1").message("M", { n: int(1) });' >common.cts
		tsc --strict --module nodenext --skipLibCheck node.d.ts worker.mts example.mts common.cts
		./python sagas_test.py
		node sagas_test.mjs
		./python example.py
		node example.mjs
		node common.cjs`, dir, "```", self).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Run("hosts", func(t *testing.T) {
		t.Parallel()
		webServers(t, dir)
	})
	t.Run("long calls", func(t *testing.T) {
		t.Parallel()
		operateBesideLongCalls(t, dir)
	})
	for language, run := range map[string][2]string{"python": {filepath.Join(dir, "python"), ".py"}, "typescript": {"node", ".mjs"}} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			t.Run("unit", func(t *testing.T) {
				t.Parallel() // the watchdog's tests wait most of the time
				unitTests(t, run[0], run[1], dir)
			})
			t.Run("codec", func(t *testing.T) { compareCodec(t, run[0], filepath.Join(dir, "codec"+run[1])) })
			t.Run("secure", func(t *testing.T) { secureWorker(t, run[0], filepath.Join(dir, "meter"+run[1])) })
			t.Run("orders", func(t *testing.T) { placeOrders(t, run[0], dir, language) })
			t.Run("conformance", func(t *testing.T) {
				conformance.Run(t, conformance.Command(run[0], filepath.Join(dir, "conformance"+run[1])))
			})
		})
	}
}

// unitTests runs the tests that are beside a library. Those of TypeScript use the package that is installed in dir.
func unitTests(t *testing.T, program, extension, dir string) {
	t.Helper()
	script := `cd ../../sdk/python; "$0" -B -m unittest -v`
	if extension == ".mjs" {
		script = `
			cp -R ../../sdk/testdata "$1/node_modules/writ" "$2"
			cp -R ../../sdk/typescript/test "$2/writ"
			cd "$2/writ"
			"$0" --test --test-reporter=tap test/*.test.mjs`
	}
	out, err := exec.CommandContext(t.Context(), "bash", "-euc", script, program, dir, t.TempDir()).CombinedOutput()
	if err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	// Repeat the skips as Go's, which scripts/stages compares with test/allowed-skips.txt.
	for _, skip := range regexp.MustCompile(`(?m)^.*(\.\.\. skipped|# SKIP) .*$`).FindAllString(string(out), -1) {
		t.Run("skipped", func(t *testing.T) { t.Skip(skip) })
	}
}

// compareCodec has a library re-encode generated messages, and damaged copies of them.
func compareCodec(t *testing.T, program, script string) {
	t.Helper()
	run := func(input string) []string {
		cmd := exec.CommandContext(t.Context(), program, script)
		cmd.Stdin, cmd.Stderr = strings.NewReader(input), t.Output()
		out, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}
		return strings.Split(string(out), "\n")
	}
	app, err := manifest.Parse([]byte(run("")[0]))
	if err != nil {
		t.Fatal(err)
	}
	const seed, pairs = 1, 300
	t.Log("seed", seed)
	r, all := rand.New(rand.NewPCG(seed, 0)), app.Message("codec.v1.All")
	var inputs []string
	for range pairs {
		m := all.New()
		fill(r, m, 2)
		data, err := proto.MarshalOptions{Deterministic: true}.Marshal(m.Interface())
		if err != nil {
			t.Fatal(err)
		}
		inputs = append(inputs, hex.EncodeToString(data))
		data = append(data, 0)
		data[r.IntN(len(data))] = byte(r.Uint32())
		inputs = append(inputs, hex.EncodeToString(data[:len(data)-1]))
	}
	decode := func(text string) (proto.Message, bool) {
		m := all.New().Interface()
		data, err := hex.DecodeString(text)
		return m, err == nil && proto.Unmarshal(data, m) == nil
	}
	outputs := run(strings.Join(inputs, "\n") + "\n")[1:]
	for i, input := range inputs {
		known, unknown := outputs[2*i], outputs[2*i+1]
		want, valid := decode(input)
		if got, ok := decode(known); i%2 == 0 && (!ok || !proto.Equal(got, want) || unknown != input) || !valid && known != "refused" {
			t.Fatalf("%s\nbecame %s\nand, with unknown fields, %s", input, known, unknown)
		}
	}
}

func fill(r *rand.Rand, m protoreflect.Message, depth int) {
	value := func(f protoreflect.FieldDescriptor, v protoreflect.Value) protoreflect.Value {
		n := r.Int64() >> r.IntN(64) * int64(1-2*r.IntN(2))
		switch v.Interface().(type) {
		case int32:
			return protoreflect.ValueOf(int32(n))
		case uint32:
			return protoreflect.ValueOf(uint32(n))
		case int64:
			return protoreflect.ValueOf(n)
		case uint64:
			return protoreflect.ValueOf(uint64(n))
		case float32:
			return protoreflect.ValueOf(float32(n) / 3)
		case float64:
			return protoreflect.ValueOf(math.Float64frombits(r.Uint64()))
		case bool:
			return protoreflect.ValueOf(n > 0)
		case string:
			return protoreflect.ValueOf(strings.Repeat("\ufeffé\x00😀", r.IntN(20)))
		case []byte:
			return protoreflect.ValueOf([]byte{byte(n), 0xff})
		case protoreflect.EnumNumber:
			return protoreflect.ValueOf(protoreflect.EnumNumber(n % 4))
		}
		if f.Name() == "at" {
			data, _ := proto.Marshal(&timestamppb.Timestamp{Seconds: n % 1e10, Nanos: r.Int32N(1000) * 1e6})
			_ = proto.Unmarshal(data, v.Message().Interface())
		} else if depth > 0 {
			fill(r, v.Message(), depth-1)
		}
		return v
	}
	for fields, i := m.Descriptor().Fields(), 0; i < fields.Len(); i++ {
		for f := fields.Get(i); r.IntN(5) < 2; {
			switch {
			case f.IsList():
				list := m.Mutable(f).List()
				list.Append(value(f, list.NewElement()))
			case f.IsMap():
				entries := m.Mutable(f).Map()
				entries.Set(value(f, protoreflect.ValueOf("")).MapKey(), value(f, entries.NewValue()))
			default:
				m.Set(f, value(f, m.NewField(f)))
			}
		}
	}
}
