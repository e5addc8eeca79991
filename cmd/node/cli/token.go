package cli

import (
	"fmt"

	"writ/internal/tools/credentials"
)

// tokenCommand generates a token. It needs no cluster.
type tokenCommand struct {
	JSON bool `name:"json" help:"Print one JSON object."`
}

// Run implements the subcommand.
func (c *tokenCommand) Run(std streams) error {
	token, hash := credentials.NewToken()
	if c.JSON {
		return printJSON(std.out, map[string]string{"token": token, "hash": hash})
	}
	_, err := fmt.Fprintf(std.out, "token  %s\nhash   %s\n", token, hash)
	fmt.Fprintln(std.err, "give the token to its caller, and put the hash in its place in the token table")
	return err
}
