package guides

import (
	"fmt"

	"writ/actors/entity"
	v1 "writ/examples/guides/proto/store/v1"
)

// Catalogs have any number of pages rendered, a few at a time.
const Catalogs entity.Name[*v1.Catalog] = "catalog"

// Publish begins that work.
var Publish = entity.NewCommand[*v1.Publish, *v1.Catalog](Catalogs)

// Renderer is the service that renders a page.
var Renderer = entity.NewSink[*v1.Render, *v1.Rendered](Catalogs, "renderer", `{"http": {"key_window": "24h", "declined": [422]}}`)

func catalogs() entity.Definer {
	k := Catalogs.Kind()
	// [START window]
	const window = 20
	refill := func(c *entity.Context, s *v1.Catalog) {
		for s.Sent < min(s.Pages, s.Answered+window) {
			s.Sent++
			request := &v1.Render{Catalog: c.ID(), Page: s.Sent}
			Renderer.EmitWith(c, fmt.Sprintf("%s/%d", c.ID(), s.Sent), request, entity.EmitOptions{NewChain: true})
		}
	}

	Publish.Handle(k, func(c *entity.Context, s *v1.Catalog, cmd *v1.Publish) (*v1.Catalog, error) {
		s.Pages = cmd.Pages
		refill(c, s)
		return s, nil
	})

	Renderer.OnAnswer(k, func(c *entity.Context, s *v1.Catalog, answer entity.Answer[*v1.Render, *v1.Rendered]) error {
		s.Answered++
		if answer.Declined != nil {
			s.Declined++
		}
		refill(c, s)
		return nil
	})
	// [END window]
	return k
}
