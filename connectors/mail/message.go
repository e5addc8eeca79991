package mail

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"mime/quotedprintable"
	"net/mail"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/idna"

	"writ/connectors"
)

// letter is a mail that can be composed.
type letter struct {
	To, Cc              addresses
	Subject, Text, HTML string
}

// addressError says that an event's own address is wrong, as opposed to the event's form or the sink's setup.
type addressError struct{ error }

// parseLetter reads the body of an event that describes a mail.
func parseLetter(body []byte) (*letter, error) {
	var fields struct {
		To      string `json:"to" need:"the recipients"`
		Cc      string `json:"cc"`
		Subject string `json:"subject"`
		Text    string `json:"text"`
		HTML    string `json:"html"`
	}
	if err := connectors.Decode(body, &fields); err != nil {
		return nil, err
	}
	l := &letter{Subject: fields.Subject, Text: fields.Text, HTML: fields.HTML}
	if err := l.To.UnmarshalText([]byte(fields.To)); err != nil {
		return nil, &addressError{fmt.Errorf(`"to": %w`, err)}
	}
	if len(l.To) == 0 {
		return nil, &addressError{errors.New(`"to" names a group without addresses`)}
	}
	if err := l.Cc.UnmarshalText([]byte(fields.Cc)); err != nil {
		return nil, &addressError{fmt.Errorf(`"cc": %w`, err)}
	}
	return l, nil
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r > '~' })
}

// addresses is a list of addresses, written with commas between them as in a mail header.
type addresses []*mail.Address

// maxLine limits a header's value, so that the line stays within the 998 bytes that mail allows.
const maxLine = 900

func (a *addresses) UnmarshalText(text []byte) (err error) {
	if len(text) == 0 {
		return nil
	}
	if *a, err = mail.ParseAddressList(strings.TrimSpace(string(text))); err != nil {
		return fmt.Errorf(`write "a@example.com" or "Name <a@example.com>", with commas between several: %w`, err)
	}
	for _, address := range *a {
		if host := domain(address); !isASCII(host) {
			// Convert the domain to ASCII, because not every server supports SMTPUTF8.
			ascii, err := idna.Lookup.ToASCII(host)
			if err != nil {
				return fmt.Errorf("the domain of an address is not valid: %w", err)
			}
			address.Address = strings.TrimSuffix(address.Address, host) + ascii
		}
		if len(address.String()) > maxLine {
			return errors.New("an address with its name is too long for a line of a mail")
		}
	}
	return nil
}

func (a addresses) String() string {
	var texts []string
	for _, address := range a {
		texts = append(texts, address.String())
	}
	return strings.Join(texts, ",\r\n ")
}

// path formats an address for an SMTP command: without the display name, but quoted where necessary.
func path(a *mail.Address) string {
	bracketed := (&mail.Address{Address: a.Address}).String()
	return bracketed[1 : len(bracketed)-1]
}

// compose returns the text of the mail. It uses no clock or randomness, so every attempt sends the same
// bytes.
func (l *letter) compose(from *mail.Address, e *connectors.Event) []byte {
	var m bytes.Buffer
	header := func(name, value string) {
		if value != "" {
			m.WriteString(name + ": " + value + "\r\n")
		}
	}
	part := func(subtype, text string) {
		header("Content-Type", "text/"+subtype+"; charset=utf-8")
		header("Content-Transfer-Encoding", "quoted-printable")
		m.WriteString("\r\n")
		w := quotedprintable.NewWriter(&m)
		_, _ = w.Write([]byte(text)) // a buffer does not fail
		_ = w.Close()
	}
	header("Message-ID", "<"+e.ID+"@"+domain(from)+">")
	header("Date", e.Time.UTC().Format(time.RFC1123Z))
	header("From", from.String())
	header("To", l.To.String())
	header("Cc", l.Cc.String())
	header("Subject", encodeSubject(l.Subject))
	header("MIME-Version", "1.0")
	switch {
	case l.HTML == "":
		part("plain", l.Text)
	case l.Text == "":
		part("html", l.HTML)
	default:
		const boundary = "=_part" // cannot occur in quoted-printable text
		header("Content-Type", `multipart/alternative; boundary="`+boundary+`"`)
		m.WriteString("\r\n--" + boundary + "\r\n")
		part("plain", l.Text)
		m.WriteString("\r\n--" + boundary + "\r\n")
		part("html", l.HTML)
		m.WriteString("\r\n--" + boundary + "--\r\n")
	}
	return m.Bytes()
}

func domain(a *mail.Address) string { return a.Address[strings.LastIndexByte(a.Address, '@')+1:] }

// encodeSubject encodes any text as a Subject header. It does not use package mime, which does not break long
// text into lines. That package also leaves "=?" unescaped, so plain text could be mistaken for encoded text.
func encodeSubject(text string) string {
	text = strings.TrimSpace(strings.NewReplacer("\r\n", " ", "\n", " ", "\r", " ").Replace(text))
	if len(text) <= maxLine && !strings.Contains(text, "=?") && !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
		return text
	}
	var words []string
	// Encode nine runes at a time. They take at most 36 bytes, which keeps an encoded line within 76
	// characters.
	for chunk := range slices.Chunk([]rune(text), 9) {
		words = append(words, "=?utf-8?b?"+base64.StdEncoding.EncodeToString([]byte(string(chunk)))+"?=")
	}
	return strings.Join(words, "\r\n ")
}
