package console

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/go-rod/rod/lib/input"
)

// The manual's site works from files, without a network.
func TestManualSite(t *testing.T) {
	site := must(filepath.Abs("../../dist/site"))
	if _, err := os.Stat(site); err != nil {
		t.Skip(`SKIP: run "make docs" first`)
	}
	b := openTab(t, "file://"+site+"/guides/sinks.html")
	look := func(name string) {
		b.await(`() => [...document.querySelectorAll(".tabbed-set")].every((tabs) => /\.py\s*$/.test(tabs.innerText))`)
		for _, width := range []int{360, 1280} {
			b.page.MustSetViewport(width, 800, 1, false)
			b.await(`() => document.documentElement.scrollWidth <= innerWidth && document.getAnimations().length === 0`)
			if dir := os.Getenv("CONSOLE_PICTURES"); dir != "" {
				b.page.MustScreenshot(filepath.Join(dir, fmt.Sprintf("manual-%s-%d.png", name, width)))
			}
		}
		b.holds("no script has failed", `faults.length === 0`)
	}

	b.holds("the diagram is drawn", `document.querySelector(".diagram img").naturalWidth > 300`)
	b.page.Timeout(waitLimit).MustElementR(".tabbed-labels label", "Python").MustClick()
	b.page.MustEval(`() => { shownHash = location.hash }`) // the theme puts the tab into the address, without an event
	look("tabs")

	b.page.MustNavigate("file://" + site + "/guides/timers.html").MustWaitLoad()
	look("next-page") // it remembers the language

	b.page.MustElement(".md-search__input").MustInput("set_timer").MustType(input.End)
	b.await(`() => !!document.querySelector(".md-search-result a[href*='reference/python.html']")`)
	look("search")
}
