package scaffold

import (
	"embed"
	"errors"
	"fmt"
	"strings"

	"writ/base/textutil"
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
		p.texts.add(workerTemplates, "_"+language, "", strings.NewReplacer(append(readmeWords(textutil.NativeShell()), "PROJECT", name)...)),
		p.texts.add(sdk.Sources, library.embedded, library.dir, strings.NewReplacer()))
	p.Files = p.texts.names()
	return p, err
}

// readmeWords returns replacements for the programs in a README whose names depend on the operating system. The templates
// have the names for Linux and macOS.
func readmeWords(dialect textutil.Shell) []string {
	if dialect == textutil.POSIXShell {
		return nil
	}
	return []string{
		"\npython3 ", "\npython ", "`python3 -m", "`python -m", "\nwrit dev --no-examples -- python3", "\nwrit dev --no-examples -- python",
		"\n.venv/bin/", "\n" + `.venv\Scripts\`, "\ncurl ", "\ncurl.exe ",
	}
}
