package redis

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
)

// conn implements the part of the Redis protocol that commands with one-line replies need.
type conn struct {
	net.Conn
	replies *bufio.Reader
	opened  time.Time
}

// serverError is an error reply, which means that Redis did not execute the command.
type serverError string

func (e serverError) Error() string { return string(e) }

// do sends a command and reads its reply. After an error the connection must be closed.
func (c *conn) do(ctx context.Context, command ...string) (reply string, err error) {
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer func() {
		if !stop() {
			err = ctx.Err()
		}
	}()
	request := fmt.Appendf(nil, "*%d\r\n", len(command))
	for _, word := range command {
		request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(word), word)
	}
	if _, err := c.Write(request); err != nil {
		return "", err
	}
	line, err := c.replies.ReadSlice('\n')
	if err != nil {
		return "", err
	}
	switch text := strings.TrimSpace(string(line[1:])); line[0] {
	case '+', ':':
		return text, nil
	case '-':
		return "", serverError(text)
	}
	return "", errors.New("the server's reply is not in the Redis protocol")
}
