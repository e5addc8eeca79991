package cli

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"

	"writ/internal/api/auth"
)

// tokenCommand generates a token. It needs no cluster.
type tokenCommand struct {
	JSON bool `name:"json" help:"Print one JSON object."`
}

// Run implements the subcommand.
func (c *tokenCommand) Run(std streams) error {
	token := rand.Text()
	hash := fmt.Sprintf("%s%x", auth.HashPrefix, sha256.Sum256([]byte(token)))
	if c.JSON {
		return printJSON(std.out, map[string]string{"token": token, "hash": hash})
	}
	_, err := fmt.Fprintf(std.out, "token  %s\nhash   %s\n", token, hash)
	fmt.Fprintln(std.err, "give the token to its caller, and put the hash in its place in the token table")
	return err
}
