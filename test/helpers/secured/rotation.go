package secured

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
)

// AddToken adds an entry to the token table. All nodes must be running.
func (c *Cluster) AddToken(token string, entry Entry) {
	c.tb.Helper()
	c.changeTokens(func(table map[string]Entry) { table[token] = entry })
}

// RemoveTokens removes the tokens with a prefix from the token table. All nodes must be running.
func (c *Cluster) RemoveTokens(prefix string) {
	c.tb.Helper()
	c.changeTokens(func(table map[string]Entry) {
		for token := range table {
			if strings.HasPrefix(token, prefix) {
				delete(table, token)
			}
		}
	})
}

func (c *Cluster) changeTokens(change func(map[string]Entry)) {
	c.tb.Helper()
	must := func(err error) {
		c.tb.Helper()
		if err != nil {
			c.tb.Fatal(err)
		}
	}
	path := c.Credentials.path("tokens.json")
	text, err := os.ReadFile(path)
	must(err)
	var table map[string]Entry
	must(json.Unmarshal(text, &table))
	change(table)
	text, err = json.Marshal(table)
	must(err)
	must(os.WriteFile(path+".new", text, 0o600))
	must(os.Rename(path+".new", path))
	for n := range c.size {
		must(c.Node(fmt.Sprint("n", n+1)).ReloadTokens())
	}
}
