package servers

import (
	"bytes"
	_ "embed" // for the script
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
)

//go:embed smtp.py
var smtpScript string

// Mailbox is an SMTP server for [User] and [Password]. It knows no nobody@, and full@ is full.
// It refuses mail to quota@ as Gmail does over its daily limit, and to sandbox@ as Amazon SES does.
type Mailbox struct {
	Addr string
	file string
}

// Mail is a mail as its reader sees it.
type Mail struct {
	Recipients []string
	Headers    map[string]string
	Parts      map[string]string // by media type
}

// SMTP starts aiosmtpd. Given a file with a certificate and its key, it demands STARTTLS.
func SMTP(t T, certificate string) *Mailbox {
	t.Helper()
	return startSMTP(t, certificate, "PLAIN,LOGIN")
}

// SMTPOffering starts aiosmtpd with one login mechanism: PLAIN, LOGIN, or XOAUTH2, for which
// it accepts any token that begins with "token-".
func SMTPOffering(t T, mechanism string) *Mailbox {
	t.Helper()
	return startSMTP(t, "", mechanism)
}

func startSMTP(t T, certificate, mechanisms string) *Mailbox {
	t.Helper()
	const install = `run "scripts/install-tool python"`
	python := program(t, "python3", install)
	if exec.Command(python, "-c", "import aiosmtpd").Run() != nil {
		t.Skipf("aiosmtpd is not installed: %s", install)
	}
	file := filepath.Join(directory(t), "mails")
	must(t, os.WriteFile(file, nil, 0o600))
	return &Mailbox{serve(t, "mailbox is open", python, "-c", smtpScript, file, User, Password, certificate, mechanisms), file}
}

// Mails are those that the server has taken, in order.
func (m *Mailbox) Mails(t T) (mails []Mail) {
	t.Helper()
	text, err := os.ReadFile(m.file)
	must(t, err)
	for line := range bytes.Lines(text[:bytes.LastIndexByte(text, '\n')+1]) {
		var mail Mail
		must(t, json.Unmarshal(line, &mail))
		mails = append(mails, mail)
	}
	return mails
}
