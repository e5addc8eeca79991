package console

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/go-rod/rod"
	"github.com/go-rod/rod/lib/input"
	"github.com/go-rod/rod/lib/launcher"
	"github.com/go-rod/rod/lib/proto"
)

// tab does what a person does: it finds things by their text.
type tab struct {
	t    *testing.T
	page *rod.Page
	base string
}

func newTab(t *testing.T, n node) *tab {
	t.Helper()
	return openTab(t, "http://"+n.HTTP)
}

func openTab(t *testing.T, url string) *tab {
	t.Helper()
	program, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("chromium is not installed")
	}
	// Without a sandbox, since tests may run as root. It can reach nothing but loopback.
	chromium := launcher.New().Bin(program).Leakless(false).NoSandbox(true).Set("disable-gpu").Set("no-proxy-server").Set("hide-scrollbars").
		Set("disable-background-networking").Set("disable-component-update").Append("disable-features", "MediaRouter").
		Set("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
	browser := rod.New().ControlURL(chromium.MustLaunch()).NoDefaultDevice().MustConnect()
	t.Cleanup(func() { _ = browser.Close(); chromium.Cleanup() })
	b := &tab{t, browser.MustPage().MustSetViewport(1280, 800, 1, false), url}
	b.page.MustEvalOnNewDocument(`window.faults = [];
		for (const type of ["error", "unhandledrejection", "securitypolicyviolation"])
			addEventListener(type, (e) => faults.push(type + ": " + (e.message ?? e.reason ?? e.violatedDirective)));
		window.shownHash = location.hash;
		addEventListener("hashchange", () => { shownHash = location.hash })`)
	b.page.MustNavigate(b.base).MustWaitLoad()
	return b
}

func (b *tab) open(link string) {
	b.t.Helper()
	b.page.MustEval(`(link) => { location.hash = link }`, "#/"+link)
	b.await(`() => true`)
}

// await refreshes the view until a script returns true. The address changes before the view does, so the
// script only runs once the page has handled the change. It would otherwise find the previous view.
func (b *tab) await(script string, args ...any) {
	b.t.Helper()
	script = `(...args) => shownHash === location.hash && (` + script + `)(...args)`
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for over, round := time.Now().Add(waitLimit), 1; !b.page.MustEval(script, args...).Bool(); round++ {
		if faults := b.page.MustEval(`() => faults.join()`).Str(); faults != "" || (<-tick.C).After(over) {
			b.t.Fatalf("waited in vain for %q. %s\nThe page says:\n%s", args, faults, b.page.MustEval(`() => document.body.innerText.replace(/\s+/g, " ")`).Str())
		}
		if round%16 == 0 {
			b.page.MustEval(`() => document.querySelector("main").ariaBusy === "true" || dispatchEvent(new Event("refresh"))`)
		}
	}
}

const inFront = `(document.querySelector("dialog[open]") ?? document.body)`

func (b *tab) see(texts ...string) {
	b.t.Helper()
	b.await(`(texts) => document.querySelector("main").ariaBusy === "false" && texts.every((t) => `+inFront+`.innerText.includes(t))`, texts)
}

func (b *tab) holds(what, expression string) {
	b.t.Helper()
	if !b.page.MustEval(`async () => ` + expression).Bool() {
		b.t.Errorf("%s: it does not hold that %s", b.page.MustInfo().URL, what)
	}
}

func (b *tab) focus(text string) {
	b.t.Helper()
	b.await(`(text) => {
		const found = [...`+inFront+`.querySelectorAll("a, button, label")].find((e) => e.innerText.startsWith(text)), e = found?.control ?? found;
		e?.focus();
		return e === document.activeElement;
	}`, text)
}

// press uses the keyboard, so all that the tests do can be done without a mouse.
func (b *tab) press(text string) {
	b.t.Helper()
	b.focus(text)
	b.page.Keyboard.MustType(input.Enter)
}

func (b *tab) enter(label, text string) {
	b.t.Helper()
	b.focus(label)
	b.page.MustInsertText(text).Keyboard.MustType(input.Enter)
}

// look checks the view on a phone and on a desk.
func (b *tab) look(name string, texts ...string) {
	b.t.Helper()
	b.see(texts...)
	for _, width := range []int{360, 1280} {
		b.page.MustSetViewport(width, 800, 1, false)
		b.holds(fmt.Sprintf("%s fits into %d pixels", name, width), `[...document.querySelectorAll("html, dialog, .card, td")].every((e) => e.scrollWidth <= e.clientWidth + 1)`)
		b.holds("the menu takes one line, or stands beside the content", `innerWidth > 1000 || document.querySelector("#menu").offsetHeight < 70`)
		if dir := os.Getenv("CONSOLE_PICTURES"); dir != "" {
			whole := b.page.MustEval(`() => !document.querySelector("dialog").open`).Bool()
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%s-%d.png", name, width)), must(b.page.Screenshot(whole, &proto.PageCaptureScreenshot{})), 0o644); err != nil {
				b.t.Fatal(err)
			}
		}
	}
	b.checkAccessibility(name)
	b.holds("no script has failed", `faults.length === 0`)
	b.holds("users' text stays text", `!document.querySelector("main img, dialog img, body script, b") && !document.body.innerText.includes("\u202e")`)
	b.holds("nothing is loaded from elsewhere", `performance.getEntriesByType("resource").every((r) => r.name.startsWith(location.origin + "/console/"))`)
}

// checkAccessibility requires that axe-core finds nothing serious.
func (b *tab) checkAccessibility(name string) {
	b.t.Helper()
	if !b.page.MustEval(`() => "axe" in window`).Bool() {
		source, err := os.ReadFile("../../bin/npm-tests/node_modules/axe-core/axe.min.js")
		if err != nil {
			b.t.Fatalf(`%v: run "scripts/stage/console"`, err)
		}
		must(proto.RuntimeEvaluate{Expression: string(source)}.Call(b.page))
	}
	found := b.page.MustEval(`async () => (await axe.run({preload: false, resultTypes: ["violations"]})).violations
		.filter((v) => ["serious", "critical"].includes(v.impact)).map((v) => v.id + " at " + v.nodes[0].html).join("\n")`).Str()
	if found != "" {
		b.t.Errorf("axe-core finds in %s:\n%s", name, found)
	}
}
