package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/internal/tools/exitcode"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// run is Main without the process.
func run(ctx context.Context, args []string, kinds definers, std streams) error {
	return withKinds(kinds).run(ctx, args, std)
}

// A flag of the program decides what its singleton does, without any command.
func TestOwnFlags(t *testing.T) {
	t.Parallel()
	var flags struct {
		Word  string        `required:""`
		Every time.Duration `default:"50ms"`
		File  string        // "writ chaos" has a flag of this name too
	}
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	ctx, heard := context.WithCancelCause(ctx)
	defer heard(nil)
	var out locked
	own := embedder{&flags, func() ([]entity.Definer, error) {
		if flags.Word == "bad" {
			return nil, fmt.Errorf("--word is %s", flags.Word)
		}
		if flags.Word == "" {
			return nil, fmt.Errorf("--every is %v", flags.Every)
		}
		k := entity.NewKind[*testingv1.Sum]("job")
		entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, a *testingv1.Act) (*testingv1.Sum, error) {
			if strings.Contains(out.String(), "Ctrl-C") {
				c.Log().Info("heard")
				s.Orders++
				if s.GetOrders() == 3 {
					heard(fmt.Errorf("%s of %s", a.GetText(), c.Tenant()))
				}
			}
			return s, nil
		})
		entity.Singleton(k, "only", "tick", entity.Timer{CatchUp: entity.CatchUpOnce, Every: flags.Every, Command: &testingv1.Act{Text: flags.Word}})
		return []entity.Definer{k}, nil
	}}
	dev := []string{"dev", "--nodes", "1", "--shards", "1", "--dir", t.TempDir(), "--base-port", freePorts(t)}
	for _, tt := range []struct {
		program embedder
		args    []string
		status  int
		says    string
	}{
		{own, []string{"export", "--tenant", "t", "--from", t.TempDir()}, exitcode.Usage, "--every is 50ms"},
		{own, []string{"version"}, 0, "<nil>"},
		{own, dev, exitcode.Usage, "missing flags: --word"},
		{own, []string{"serve", "--id", "n1", "--dir", t.TempDir(), "--word", "bad"}, exitcode.Usage, "--word is bad"},
		{embedder{flags: flags}, dev, exitcode.Failed, "the flags given to cli.MainWith"},
		{embedder{flags: &struct{ Dir string }{}}, dev, exitcode.Failed, "command line: "},
	} {
		err := tt.program.run(ctx, tt.args, streams{io.Discard, io.Discard})
		if exitcode.Of(err) != tt.status || !strings.HasPrefix(fmt.Sprint(err), tt.says) {
			t.Errorf("%v: exit %d, %v", tt.args, exitcode.Of(err), err)
		}
	}
	err := own.run(ctx, append(dev, "--word", "hello"), streams{&out, &out})
	if err != nil || fmt.Sprint(context.Cause(ctx)) != "hello of default" || !strings.Contains(out.String(), "msg=heard") {
		t.Error(err, context.Cause(ctx), out.String())
	}
}
