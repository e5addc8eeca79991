// Command protogen generates Go code beside each .proto file below a directory. It needs only Go,
// not protoc. Projects created by "writ new" run it through "go generate":
//
//	go tool protogen proto
//
// A file's Go package is its directory, so it needs no option go_package. It may import other
// files by their paths below the directory, Google's well-known types, writ/sink/v1/sink.proto,
// writ/schema/v1/options.proto and writ/account/v1/account.proto. Nothing is written unless all files are valid.
package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"

	"github.com/bufbuild/protocompile"
	gengo "google.golang.org/protobuf/cmd/protoc-gen-go/internal_gengo"
	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/pluginpb"

	accountv1 "writ/proto/writ/account/v1"
	schemav1 "writ/proto/writ/schema/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

func main() {
	if len(os.Args) != 2 || strings.HasPrefix(os.Args[1], "-") {
		fmt.Fprintln(os.Stderr, "usage: protogen DIRECTORY")
		os.Exit(2)
	}
	if err := run(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "protogen:", err)
		os.Exit(1)
	}
}

func run(dir string) error {
	base, err := importPath(dir)
	if err != nil {
		return err
	}
	files, err := generate(dir, base)
	for name, text := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	return err
}

// importPath returns the Go import path of a directory, which need not contain Go code.
func importPath(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	list := exec.Command("go", "list", "-m", "-f", "{{.Path}} {{.Dir}}")
	list.Dir, list.Stderr = dir, os.Stderr
	list.Env = append(list.Environ(), "GOWORK=off") // in a workspace, go list would print all modules
	out, err := list.Output()
	if err != nil {
		return "", fmt.Errorf("find the Go module of %s: %w", dir, err)
	}
	module, root, _ := strings.Cut(strings.TrimSpace(string(out)), " ")
	below, err := filepath.Rel(root, dir)
	if err != nil {
		return "", fmt.Errorf("%s is in no Go module", dir)
	}
	return path.Join(module, filepath.ToSlash(below)), nil
}

// generate returns the generated Go files, keyed by their paths below dir. base is the import path of dir.
func generate(dir, base string) (map[string]string, error) {
	req, err := compile(dir)
	if err != nil {
		return nil, err
	}
	options := []string{"paths=source_relative"}
	for _, name := range req.GetFileToGenerate() {
		options = append(options, "M"+name+"="+goPackage(path.Join(base, path.Dir(name))))
	}
	// Override the go_package option of Writ's own protos, which is wrong if Writ is released under another
	// module path.
	for _, m := range []proto.Message{new(accountv1.Balance), new(sinkv1.Request), new(schemav1.Field)} {
		options = append(options, "M"+m.ProtoReflect().Descriptor().ParentFile().Path()+"="+goPackage(reflect.TypeOf(m).Elem().PkgPath()))
	}
	req.Parameter = new(strings.Join(options, ","))
	plugin, err := protogen.Options{}.New(req)
	if err != nil {
		return nil, err
	}
	for _, file := range plugin.Files {
		if file.Generate {
			gengo.GenerateFile(plugin, file)
		}
	}
	res := plugin.Response()
	if res.Error != nil {
		return nil, errors.New(res.GetError())
	}
	files := map[string]string{}
	for _, file := range res.GetFile() {
		files[file.GetName()] = file.GetContent()
	}
	return files, nil
}

var (
	lastNames = regexp.MustCompile(`[^/]+(/v\d\w*)?$`)
	noName    = regexp.MustCompile(`^\d+|\W`)
)

// goPackage returns an import path followed by ";" and a package name, as the option go_package expects. For
// example, …/tickets/v1 becomes …/tickets/v1;ticketsv1.
func goPackage(importPath string) string {
	return importPath + ";" + noName.ReplaceAllString(lastNames.FindString(importPath), "")
}

// compile parses the proto files below dir, as protoc would.
func compile(dir string) (*pluginpb.CodeGeneratorRequest, error) {
	req := new(pluginpb.CodeGeneratorRequest)
	if err := fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() && path.Ext(name) == ".proto" && !strings.HasPrefix(e.Name(), ".") {
			req.FileToGenerate = append(req.FileToGenerate, name)
		}
		return err
	}); err != nil {
		return nil, err
	}
	if len(req.GetFileToGenerate()) == 0 {
		return nil, fmt.Errorf("there is no .proto file below %s", dir)
	}
	compiler := protocompile.Compiler{
		SourceInfoMode: protocompile.SourceInfoStandard,
		Resolver: protocompile.WithStandardImports(protocompile.CompositeResolver{
			&protocompile.SourceResolver{ImportPaths: []string{dir}},
			protocompile.ResolverFunc(func(name string) (protocompile.SearchResult, error) {
				file, err := protoregistry.GlobalFiles.FindFileByPath(name)
				return protocompile.SearchResult{Desc: file}, err
			}),
		}),
	}
	files, err := compiler.Compile(context.Background(), req.GetFileToGenerate()...)
	if err != nil {
		return nil, err
	}
	seen := map[string]bool{}
	var add func(protoreflect.FileDescriptor) // adds a file after its imports
	add = func(file protoreflect.FileDescriptor) {
		if seen[file.Path()] {
			return
		}
		seen[file.Path()] = true
		for i := range file.Imports().Len() {
			add(file.Imports().Get(i).FileDescriptor)
		}
		req.ProtoFile = append(req.ProtoFile, protodesc.ToFileDescriptorProto(file))
	}
	for _, file := range files {
		add(file)
	}
	return req, nil
}
