package cli

import (
	"fmt"
	"reflect"

	"github.com/alecthomas/kong"

	"writ/actors/entity"
	"writ/internal/tools/exitcode"
)

// MainWith is like [Main], for a program that has flags of its own. The parameter "flags" points to
// a struct whose exported fields become flags of the subcommands serve, dev, chaos and check. The fields
// take the struct tags of github.com/alecthomas/kong, such as help, default, env and required.
//
// The function "kinds" is called after the flags are parsed, and only by a subcommand that needs
// the kinds. If it returns an error, the program exits with status 2, as for invalid arguments.
//
//	var flags struct {
//		PayWithin time.Duration `default:"15m" env:"SHOP_PAY_WITHIN" help:"Time to pay."`
//	}
//	cli.MainWith(&flags, func() ([]entity.Definer, error) { return shop.Kinds(flags.PayWithin), nil })
//
// Give all nodes of a cluster the same values.
func MainWith(flags any, kinds func() ([]entity.Definer, error)) { embedder{flags, kinds}.main() }

// embedder holds what a program passes to [Main] or [MainWith]: its own flags, and a function that returns
// its kinds.
type embedder struct {
	flags any // a pointer to a struct of additional flags, or nil
	kinds func() ([]entity.Definer, error)
}

func withKinds(kinds []entity.Definer) embedder {
	return embedder{kinds: func() ([]entity.Definer, error) { return kinds, nil }}
}

// grammar returns the subcommands for the parser. A program with flags of its own gets all of them, because the
// parser then gives those flags their defaults, which "writ export" needs to build the kinds.
func (e embedder) grammar(args []string) (any, error) {
	if e.flags == nil {
		return grammarFor(args), nil
	}
	if v := reflect.ValueOf(e.flags); v.Kind() != reflect.Pointer || v.Elem().Kind() != reflect.Struct {
		return nil, fmt.Errorf("the flags given to cli.MainWith are a %T: pass a pointer to a struct", e.flags)
	}
	root := &commands{}
	own := kong.Plugins{e.flags}
	root.Dev.Plugins, root.Serve.Plugins, root.Check.Plugins = own, own, own
	if len(args) > 0 && args[0] == "chaos" { // a clash with one of its flags must not stop the other subcommands
		root.Chaos.Plugins = own
	}
	return root, nil
}

func (e embedder) definers() (kinds definers, err error) {
	if e.kinds != nil {
		if kinds, err = e.kinds(); err != nil {
			return nil, &exitcode.UsageError{Err: err}
		}
	}
	return kinds, nil
}
