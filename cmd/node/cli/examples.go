package cli

import (
	"slices"

	"writ/actors/apps/manifest"
	"writ/actors/apps/schema"
	"writ/actors/entity"
	appv1 "writ/proto/writ/app/v1"
)

// examplesFlag belongs to the subcommands that run or check the binary's kinds.
type examplesFlag struct {
	NoExamples bool `env:"WRIT_NO_EXAMPLES" help:"Omit the example kinds account and statement, so that an app can use their names. Give it to all nodes. dev and chaos imply it for such an app."`
}

// hosted returns the kinds that the flag leaves. The result is never nil, for which a node would use the examples.
func (f examplesFlag) hosted(kinds definers) definers {
	return slices.DeleteFunc(append(definers{}, kinds...), func(k entity.Definer) bool { return f.NoExamples && isExample(k) })
}

func isExample(k entity.Definer) bool { return k != nil && schema.IsExample(k.Definition()) }

// namesExample reports whether an app has a kind with the name of an example.
func namesExample(app *manifest.App) bool {
	return slices.ContainsFunc(app.Manifest.GetKinds(), func(k *appv1.Kind) bool { return schema.IsExampleName(k.GetName()) })
}

// reading returns the kinds that may read a cluster's data. That excludes an example whose name an app has taken.
func (d definers) reading(history *schema.History) definers {
	return slices.DeleteFunc(slices.Clone(d), func(k entity.Definer) bool {
		return isExample(k) && history.AppInPlaceOf(k.Definition().Name()) != ""
	})
}
