package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"time"

	"github.com/alecthomas/kong"

	"writ/internal/api/auth"
	"writ/internal/base/format"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// dryRunFlag adds --dry-run to a subcommand that has a preview. It overrides the subcommand's --yes.
type dryRunFlag struct {
	DryRun bool `help:"Show what would be changed, and change nothing."`
}

// unconfirmedError ends a preview that fails because --yes is missing. With --dry-run, it is no failure.
type unconfirmedError struct{ advice string }

func (e *unconfirmedError) Error() string { return e.advice }

func unconfirmed(format string, args ...any) error {
	return &unconfirmedError{fmt.Sprintf(format, args...)}
}

// change is a subcommand whose preview needs fewer permissions than its real run.
type change interface {
	// permit returns the error with which a node would refuse the real run to a token.
	permit(id auth.Identity) error
	connection() *adminclient.Cluster
}

// warnOfToken warns if the real run of a change would be refused to the caller's token.
func warnOfToken(ctx context.Context, out io.Writer, c change) {
	cluster := c.connection()
	if cluster == nil || cluster.Token == "" {
		return
	}
	defer cluster.Close()
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if id, err := cluster.Identity(ctx); err == nil { // the preview has succeeded in any case
		warnOfRefusal(out, c.permit(id))
	}
}

// warnOfRefusal prints the error, if any, that the real run of a preview would get. It is no failure, because
// somebody else may preview a change than makes it.
func warnOfRefusal(out io.Writer, err error) {
	if err != nil {
		fmt.Fprintln(out, refusalWarning(err))
	}
}

func refusalWarning(err error) string {
	return "warning: the real run would be refused: " + oneLine(adminclient.Readable(err).Error())
}

// nodesPreview reports whether all nodes know dry_run in a deploy, and in the deletion of a source's problems.
func nodesPreview(ctx context.Context, cluster *adminclient.Cluster) bool {
	res, err := appsAdmin(cluster).GetSchemaHistory(ctx, &nodev1.GetSchemaHistoryRequest{Current: true}) // it does not need "view"
	return err == nil && res.GetFormat() >= format.ChangePreviews
}

// runSelected runs the subcommand that the arguments select.
func runSelected(ctx context.Context, parsed *kong.Context) error {
	flags := parsed.Flags()
	dryRun := slices.ContainsFunc(flags, func(f *kong.Flag) bool { return f.Name == "dry-run" && f.Target.Bool() })
	for _, f := range flags {
		if dryRun && f.Name == "yes" {
			f.Target.SetBool(false)
		}
	}
	if named, ok := reflect.TypeAssert[interface{ resolveEntity() error }](parsed.Selected().Target.Addr()); ok {
		if err := named.resolveEntity(); err != nil {
			return err
		}
	}
	err := parsed.Run()
	preview, isPreview := errors.AsType[*unconfirmedError](err)
	lacksYes := slices.ContainsFunc(flags, func(f *kong.Flag) bool { return f.Name == "yes" && !f.Target.Bool() })
	if c, ok := reflect.TypeAssert[change](parsed.Selected().Target.Addr()); ok && (dryRun || lacksYes) && (err == nil || isPreview) {
		warnOfToken(ctx, parsed.Stderr, c)
	}
	if isPreview && dryRun {
		_, err = fmt.Fprintln(parsed.Stderr, preview)
	}
	return err
}
