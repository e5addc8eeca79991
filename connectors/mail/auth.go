package mail

import (
	"cmp"
	"errors"
	"fmt"
	"net/smtp"
	"slices"
	"strings"

	"writ/base/credential"
)

// login implements [smtp.Auth] with a mechanism that the server offers.
type login struct {
	user, secret string
	token        bool     // secret is an OAuth token
	insecure     bool     // the credentials may be sent without TLS
	responses    []string // responses to the server's next challenges
}

func (l *login) Start(server *smtp.ServerInfo) (mechanism string, initial []byte, err error) {
	offered := strings.Fields(strings.ToUpper(strings.Join(server.Auth, " ")))
	switch {
	case !server.TLS && !l.insecure && !credential.IsLoopback(server.Name):
		return "", nil, errors.New(`credentials are not sent over an unencrypted connection: set "tls"`)
	case l.token && slices.Contains(offered, "XOAUTH2"):
		// With XOAUTH2, the server sends a challenge only to report an error. The client must acknowledge it
		// with an empty response.
		l.responses = []string{""}
		return "XOAUTH2", []byte(l.initial()), nil
	case !l.token && slices.Contains(offered, "PLAIN"):
		return "PLAIN", []byte(l.initial()), nil
	case !l.token && slices.Contains(offered, "LOGIN"):
		l.responses = []string{l.user, l.secret}
		return "LOGIN", nil, nil
	}
	return "", nil, fmt.Errorf(`the server offers the login mechanisms: %s; "password" needs PLAIN or LOGIN, and "oauth" needs XOAUTH2`,
		cmp.Or(strings.Join(offered, ", "), "none"))
}

func (l *login) initial() string {
	if l.token {
		return "user=" + l.user + "\x01auth=Bearer " + l.secret + "\x01\x01"
	}
	return "\x00" + l.user + "\x00" + l.secret
}

func (l *login) Next(_ []byte, more bool) ([]byte, error) {
	if !more {
		return nil, nil
	}
	if len(l.responses) == 0 {
		return nil, errors.New("the server sent an unexpected login challenge")
	}
	// Make sure that the response is not nil, because net/smtp ends the exchange on a nil response.
	response := append([]byte{}, l.responses[0]...)
	l.responses = l.responses[1:]
	return response, nil
}
