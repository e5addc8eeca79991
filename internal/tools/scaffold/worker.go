package scaffold

import (
	"embed"
	"errors"
	"fmt"
	"strings"

	"writ/sdk"
)

//go:embed all:_python all:_typescript
var workerTemplates embed.FS

// PlanWorker is like [Plan], but for a worker project in "python" or "typescript". The project gets a copy of
// Writ's library for that language, so that it needs no package registry.
func PlanWorker(dir, language string) (*Project, error) {
	library, known := libraries()[language]
	if !known || library.embedded == "" {
		return nil, fmt.Errorf("--lang %q: give go, python or typescript", language)
	}
	p, name, err := newProject(dir)
	if err != nil {
		return nil, err
	}
	if p.manual, err = manualOf(nil); err != nil {
		return nil, err
	}
	p.texts = tree{agentsFile: agentsText(language)}
	err = errors.Join(
		p.texts.add(workerTemplates, "_"+language, "", strings.NewReplacer("PROJECT", name)),
		p.texts.add(sdk.Sources, library.embedded, library.dir, strings.NewReplacer()))
	p.Files = p.texts.names()
	return p, err
}
